// Runs the production workload with Kafka's Java client, and prints one JSON line with the results.
//
// Usage: java ProductionLoad BOOTSTRAP CLIENT_PROPERTIES WARM_UP_S SECONDS FIXED_RATE PID_OF_A_NODE...
//
// One idempotent producer writes keyed JSON records with LZ4, and two consumer groups read them. It first writes as fast
// as the slower group reads, and then at FIXED_RATE records a second, where 0 means half of the rate that it reached.
// Each group checks that it receives the records of every key once and in order.

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.LongStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class ProductionLoad {
  private static final String TOPIC = "orders";
  private static final int PARTITIONS = 100;
  private static final short REPLICAS = 3;
  /** Each key has its own value. A partition has more keys than a batch has records, so LZ4 never sees a value twice. */
  private static final int KEYS = 20_000;
  /** The producer waits while it is this many records ahead of a group. */
  private static final int LEAD_MAX = 60_000;
  private static final int WARM_UP_PHASE_S = 4;
  private static final int FLOOD_INTERVALS = 5;
  private static final long MS = 1_000_000;
  private static final long SECOND = 1000 * MS;
  /** The unit of CPU time in /proc. */
  private static final long TICK_NS = 10 * MS;
  private static final long WAIT_LIMIT_NS = 90 * SECOND;
  private static final long ORIGIN_NS = System.nanoTime();

  private final Properties settings = new Properties();
  private final List<ProcessHandle> nodes;
  private final Order[] orders = new Order[KEYS];
  private final List<Group> groups = List.of(new Group("billing"), new Group("shipping"));
  private final AtomicLong acknowledged = new AtomicLong();
  private final Map<String, Number> figures = new LinkedHashMap<>();
  private KafkaProducer<byte[], byte[]> producer;
  private long sent;
  /** The latencies of the records from this number on are kept, and a new value discards the earlier ones. */
  private volatile long firstTimed = Long.MAX_VALUE;
  private volatile boolean isStopping;
  private volatile Exception failure;

  private final Callback onAcknowledgement = (metadata, error) -> {
    if (error == null) {
      acknowledged.incrementAndGet();
    } else {
      failure = error;
    }
  };

  /** An event of about 500 bytes. It is encoded once, and each send overwrites its number and its due time. */
  private record Order(byte[] key, byte[] value) {
    static final int DIGITS = 12;
    static final String HEAD = "{\"event\":\"############\",\"time\":\"@@@@@@@@@@@@\",";
    static final int NUMBER_AT = HEAD.indexOf('#');
    static final int DUE_AT = HEAD.indexOf('@');

    static Order random(Random random) {
      String id = new UUID(random.nextLong(), random.nextLong()).toString();
      StringBuilder json = new StringBuilder(HEAD);
      json.append("\"order_id\":\"" + id + "\",\"customer_id\":" + random.nextInt(10_000_000));
      json.append(",\"status\":\"" + pick(random, "created", "paid", "packed", "shipped", "delivered"));
      json.append("\",\"channel\":\"" + pick(random, "web", "ios", "android"));
      json.append("\",\"payment\":{\"method\":\"" + pick(random, "card", "invoice", "wallet") + "\",\"currency\":\"EUR\"}");
      json.append(",\"address\":{\"city\":\"" + pick(random, "Helsinki", "Berlin", "Lisbon", "Vienna", "Dublin", "Milan"));
      json.append("\",\"postal_code\":\"" + random.nextInt(10_000, 100_000));
      json.append("\",\"latitude\":" + random.nextInt(38_000_000, 61_000_000) / 1e6);
      json.append(",\"longitude\":" + random.nextInt(1_000_000, 25_000_000) / 1e6 + "},\"items\":[");

      for (int left = random.nextInt(1, 7); left > 0; left--) {
        json.append("{\"sku\":\"SKU-" + random.nextInt(1_000_000) + "\",\"quantity\":" + random.nextInt(1, 5));
        json.append(",\"price_cents\":" + random.nextInt(20_000) + (left > 1 ? "}," : "}]}"));
      }
      return new Order(id.getBytes(US_ASCII), json.toString().getBytes(US_ASCII));
    }

    static String pick(Random random, String... choices) {
      return choices[random.nextInt(choices.length)];
    }

    void write(int at, long number) {
      for (int index = at + DIGITS - 1; index >= at; index--) {
        value[index] = (byte) ('0' + number % 10);
        number /= 10;
      }
    }

    static long read(byte[] value, int at) {
      long number = 0;
      for (int index = at; index < at + DIGITS; index++) {
        number = 10 * number + value[index] - '0';
      }
      return number;
    }
  }

  /** A consumer group with one member, which commits automatically. Other threads read plain fields after its end. */
  private final class Group extends Thread {
    private final long[] nextNumberOfKey = LongStream.range(0, KEYS).toArray();
    private long timedFrom;
    LongStream.Builder latenciesUs = LongStream.builder();
    long inOrder;
    volatile long received;
    volatile boolean isReady;

    Group(String name) {
      super(name);
    }

    @Override
    public void run() {
      Properties own = settingsWith(Map.of("group.id", getName(), "auto.offset.reset", "earliest"));
      try (var consumer = new KafkaConsumer<>(own, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
        consumer.subscribe(List.of(TOPIC));
        while (consumer.assignment().size() < PARTITIONS) {
          consumer.poll(Duration.ofMillis(100));
        }

        // Once a partition has a position, its leader is ready for the producer too.
        consumer.assignment().forEach(consumer::position);
        isReady = true;

        while (!isStopping) {
          check(consumer.poll(Duration.ofMillis(100)));
        }
      } catch (RuntimeException error) {
        failure = error;
      }
    }

    private void check(ConsumerRecords<byte[], byte[]> records) {
      if (timedFrom != firstTimed) {
        timedFrom = firstTimed;
        latenciesUs = LongStream.builder();
      }

      long nowUs = nowNs() / 1000;
      for (ConsumerRecord<byte[], byte[]> record : records) {
        long number = Order.read(record.value(), Order.NUMBER_AT);
        int key = (int) (number % KEYS);
        if (number >= nextNumberOfKey[key]) {
          nextNumberOfKey[key] = number + KEYS;
          inOrder++;
        }

        if (number >= timedFrom) {
          latenciesUs.add(nowUs - Order.read(record.value(), Order.DUE_AT));
        }
      }
      received += records.count();
    }
  }

  /** The counters at one moment, or their growth during an interval. */
  private record Usage(long ns, long acknowledged, long received, long nodesCpuNs, long compilersCpuNs, long clientsCpuNs) {
    Usage since(Usage start) {
      return new Usage(ns - start.ns, acknowledged - start.acknowledged, received - start.received,
          nodesCpuNs - start.nodesCpuNs, compilersCpuNs - start.compilersCpuNs, clientsCpuNs - start.clientsCpuNs);
    }

    /** The lower count, so that neither a growing nor a shrinking lag raises the rate. */
    long records() {
      return Math.min(acknowledged, received);
    }

    double recordsPerS() {
      return 1e9 * records() / ns;
    }

    /** It omits the JIT compilers, which would be idle in a node that has run for hours. */
    double cpuUsPerRecord() {
      return (nodesCpuNs - compilersCpuNs) / 1e3 / records();
    }
  }

  private ProductionLoad(String[] arguments) throws Exception {
    try (var file = Files.newBufferedReader(Path.of(arguments[1]))) {
      settings.load(file);
    }
    settings.put("bootstrap.servers", arguments[0]);
    nodes = Arrays.stream(arguments).skip(5).map(pid -> ProcessHandle.of(Long.parseLong(pid)).orElseThrow()).toList();

    Random random = new Random(1);
    Arrays.setAll(orders, key -> Order.random(random));
  }

  public static void main(String[] arguments) {
    try {
      ProductionLoad load = new ProductionLoad(arguments);
      load.start();
      load.warmUp(Integer.parseInt(arguments[2]));

      int seconds = Integer.parseInt(arguments[3]);
      long fixedRate = Long.parseLong(arguments[4]);
      double highestRate = load.measureHighestRate(seconds);
      load.measureLatency(fixedRate > 0 ? fixedRate : Math.round(highestRate / 2), seconds);
      load.finish();
    } catch (Exception error) {
      System.err.println(error);
      System.exit(1);
    }
    System.exit(0);
  }

  private void start() throws Exception {
    try (Admin admin = Admin.create(settings)) {
      if (!await(() -> admin.describeCluster().nodes().get().size() == REPLICAS)) {
        throw new IllegalStateException("a node has not joined the cluster");
      }
      admin.createTopics(List.of(new NewTopic(TOPIC, PARTITIONS, REPLICAS))).all().get();
    }

    groups.forEach(Group::start);
    Properties own = settingsWith(Map.of("acks", "all", "enable.idempotence", "true", "compression.type", "lz4"));
    producer = new KafkaProducer<>(own, new ByteArraySerializer(), new ByteArraySerializer());
    if (!await(() -> groups.stream().allMatch(group -> group.isReady))) {
      throw new IllegalStateException("a group has not received its partitions");
    }
  }

  /** Rehearses both measurements, so that no new branch makes the JIT compilers start over later. */
  private void warmUp(int seconds) throws Exception {
    long endNs = nowNs() + seconds * SECOND;
    while (nowNs() < endNs) {
      long rate = Math.round(flood(WARM_UP_PHASE_S).recordsPerS() / 2);
      drain();
      measureLatency(rate, WARM_UP_PHASE_S);
      firstTimed = Long.MAX_VALUE;
    }
  }

  /** Returns the rate of the best interval, which the JIT compilers and the host have disturbed least. */
  private double measureHighestRate(int seconds) throws Exception {
    Usage best = flood(seconds);
    for (int interval = 1; interval < FLOOD_INTERVALS; interval++) {
      Usage next = flood(seconds);
      if (next.recordsPerS() > best.recordsPerS()) {
        best = next;
      }
    }
    drain();

    figures.put("records_per_s", best.recordsPerS());
    figures.put("cpu_us_per_record", best.cpuUsPerRecord());
    figures.put("compilers_cores", (double) best.compilersCpuNs() / best.ns());
    figures.put("clients_cores", (double) best.clientsCpuNs() / best.ns());
    return best.recordsPerS();
  }

  private void measureLatency(long rate, int seconds) throws Exception {
    long warmUpRecords = rate * seconds / 2;
    long beganNs = nowNs();
    firstTimed = sent + warmUpRecords;
    pace(rate, warmUpRecords, beganNs);

    Usage paced = pace(rate, rate * seconds, beganNs + warmUpRecords * SECOND / rate);
    figures.put("fixed_rate", rate);
    figures.put("paced_cpu_us_per_record", paced.cpuUsPerRecord());
  }

  private void finish() throws Exception {
    drain();
    isStopping = true;
    for (Group group : groups) {
      group.join();
    }
    throwFailure();

    long[] latenciesUs = groups.stream().flatMapToLong(group -> group.latenciesUs.build()).sorted().toArray();
    for (int percent : List.of(50, 99)) {
      figures.put("p" + percent + "_ms", latenciesUs[(int) Math.ceil(latenciesUs.length / 100.0 * percent) - 1] / 1e3);
    }

    figures.put("missing", groups.stream().mapToLong(group -> sent - group.inOrder).sum());
    figures.put("doubled", groups.stream().mapToLong(group -> group.received - group.inOrder).sum());
    figures.put("sent", sent);
    figures.put("retried", producerMetric("record-retry-total"));
    System.out.println(figures.entrySet().stream()
        .map(one -> '"' + one.getKey() + "\": " + one.getValue())
        .collect(Collectors.joining(", ", "{", "}")));
  }

  private Usage flood(int seconds) throws Exception {
    Usage start = usage();
    for (long nowNs = start.ns(); nowNs < start.ns() + seconds * SECOND; nowNs = nowNs()) {
      throwFailure();
      if (sent - receivedByAll() >= LEAD_MAX) {
        LockSupport.parkNanos(2 * MS);
        continue;
      }

      for (int count = 0; count < 100; count++) {
        send(nowNs);
      }
    }
    return usage().since(start);
  }

  /** A record carries the time at which it was due, so its latency includes any delay of this thread. */
  private Usage pace(long rate, long records, long firstDueNs) throws Exception {
    Usage start = usage();
    for (long index = 0; index < records; index++) {
      // The records of each millisecond are due together, which saves a wake-up for each.
      long dueNs = firstDueNs + index * 1000 / rate * MS;
      while (nowNs() < dueNs) {
        LockSupport.parkNanos(dueNs - nowNs());
      }

      throwFailure();
      send(dueNs);
    }
    return usage().since(start);
  }

  /** The producer copies the value before it returns. */
  private void send(long dueNs) {
    Order order = orders[(int) (sent % KEYS)];
    order.write(Order.NUMBER_AT, sent++);
    order.write(Order.DUE_AT, dueNs / 1000);
    producer.send(new ProducerRecord<>(TOPIC, order.key(), order.value()), onAcknowledgement);
  }

  /** Records that do not arrive are reported as missing at the end. */
  private void drain() throws Exception {
    producer.flush();
    await(() -> receivedByAll() >= sent);
  }

  /** Returns false if the condition is not met in time. */
  private boolean await(Callable<Boolean> condition) throws Exception {
    long deadlineNs = nowNs() + WAIT_LIMIT_NS;
    while (!condition.call()) {
      throwFailure();
      if (nowNs() > deadlineNs) {
        return false;
      }
      Thread.sleep(50);
    }
    return true;
  }

  private void throwFailure() throws Exception {
    if (failure != null) {
      throw failure;
    }
  }

  private long receivedByAll() {
    return groups.stream().mapToLong(group -> group.received).min().orElseThrow();
  }

  private Usage usage() {
    long nodesCpuNs = nodes.stream().mapToLong(ProductionLoad::cpuNs).sum();
    long compilersCpuNs = nodes.stream().mapToLong(ProductionLoad::compilersCpuNs).sum();
    long clientsCpuNs = cpuNs(ProcessHandle.current());
    return new Usage(nowNs(), acknowledged.get(), receivedByAll(), nodesCpuNs, compilersCpuNs, clientsCpuNs);
  }

  private Number producerMetric(String name) {
    return producer.metrics().entrySet().stream()
        .filter(one -> one.getKey().name().equals(name) && one.getKey().group().equals("producer-metrics"))
        .map(one -> (Number) one.getValue().metricValue())
        .findAny()
        .orElseThrow();
  }

  private Properties settingsWith(Map<String, String> more) {
    Properties all = new Properties();
    all.putAll(settings);
    all.putAll(more);
    return all;
  }

  private static long cpuNs(ProcessHandle process) {
    return process.info().totalCpuDuration().orElseThrow().toNanos();
  }

  private static long compilersCpuNs(ProcessHandle process) {
    long ticks = 0;
    for (File thread : new File("/proc/" + process.pid() + "/task").listFiles()) {
      try {
        String[] aroundName = Files.readString(thread.toPath().resolve("stat")).split("CompilerThre\\) ");
        if (aroundName.length == 2) {
          String[] fields = aroundName[1].split(" ");
          ticks += Long.parseLong(fields[11]) + Long.parseLong(fields[12]);
        }
      } catch (IOException error) {
        // The thread has ended, so it was no compiler.
      }
    }
    return ticks * TICK_NS;
  }

  private static long nowNs() {
    return System.nanoTime() - ORIGIN_NS;
  }
}
