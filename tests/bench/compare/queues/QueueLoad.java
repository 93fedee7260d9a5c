// Runs one workload of share groups with Kafka's Java client, and prints one JSON line with the results.
//
// Usage: java QueueLoad.java BOOTSTRAP TOPIC WORKLOAD SECONDS PID_OF_NODE_1 PID_OF_NODE_2 PID_OF_NODE_3
//
// The topic must be empty and have 12 partitions. Each record has 1 KiB, and begins with its number and the time at
// which it was sent. Nothing is measured before all consumers have their partitions. Every workload ends by waiting
// for all records, and reports those that are missing or were accepted twice. In the ordered and
// group-slow workloads, each record has a random one of 10,000 keys.

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.IntToDoubleFunction;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class QueueLoad {
  private static final int PARTITIONS = 12;
  private static final int RECORD_BYTES = 1024;
  /** So many records fill a batch of the producer's default size. */
  private static final int BATCH = 15;
  private static final int KEYS = 10_000;
  private static final int WARM_TURNS = 2;
  private static final int COUNTED_TURNS = 3;
  private static final long MS = 1_000_000;
  private static final long SECOND = 1000 * MS;
  /** A wait fails after this time without progress. It outlasts a lock. */
  private static final long STUCK_NS = 75 * SECOND;
  private static final Duration POLL = Duration.ofMillis(100);
  private static final Map<String, String> GROUP_SETTINGS = Map.of(
      "share.auto.offset.reset", "earliest", "share.heartbeat.interval.ms", "1000", "share.record.lock.duration.ms", "60000");

  private final String bootstrap;
  private final String topic;
  private String group;
  private final int seconds;
  private final List<ProcessHandle> nodes;
  private final Admin admin;
  private final KafkaProducer<byte[], byte[]> producer;
  private volatile Ledger ledger = new Ledger();
  private final List<Thread> consumers = new ArrayList<>();
  private final Map<String, Number> figures = new LinkedHashMap<>();
  private final Map<String, String> groupSettings = new HashMap<>(GROUP_SETTINGS);
  /** It chooses the keys, and is null if the records have none. */
  private Random keys;
  private int written;
  private volatile boolean isPaused;
  private volatile boolean isStopping;
  private volatile Throwable failure;

  /** Which records have been delivered, and which have been accepted. */
  private static final class Ledger {
    private final BitSet delivered = new BitSet();
    private final BitSet accepted = new BitSet();
    /** The highest number that was delivered for each key. */
    private final int[] newest = new int[KEYS];
    volatile int overtaken;
    volatile int distinct;
    volatile int acceptedTwice;

    synchronized void deliver(ConsumerRecord<byte[], byte[]> record) {
      distinct += add(delivered, record) ? 1 : 0;
      if (record.key() != null) {
        int key = ByteBuffer.wrap(record.key()).getInt();
        int number = ByteBuffer.wrap(record.value()).getInt();
        overtaken += number < newest[key] ? 1 : 0;
        newest[key] = Math.max(newest[key], number);
      }
    }

    synchronized void accept(ConsumerRecord<byte[], byte[]> record) {
      deliver(record);
      acceptedTwice += add(accepted, record) ? 0 : 1;
    }

    private static boolean add(BitSet set, ConsumerRecord<byte[], byte[]> record) {
      int number = ByteBuffer.wrap(record.value()).getInt();
      boolean isNew = !set.get(number);
      set.set(number);
      return isNew;
    }
  }

  private interface Handler {
    void handle(KafkaShareConsumer<byte[], byte[]> consumer, ConsumerRecords<byte[], byte[]> records);
  }

  private QueueLoad(String[] arguments) {
    bootstrap = arguments[0];
    topic = arguments[1];
    group = topic;
    seconds = Integer.parseInt(arguments[3]);
    nodes = Arrays.stream(arguments).skip(4).map(pid -> ProcessHandle.of(Long.parseLong(pid)).orElseThrow()).toList();
    admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", arguments[2].endsWith("latency") ? 0 : 5);
    producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
  }

  public static void main(String[] arguments) {
    try {
      new QueueLoad(arguments).run(arguments[2]);
    } catch (Exception error) {
      System.err.println(error);
      System.exit(1);
    }
    System.exit(0);
  }

  private void run(String workload) throws Exception {
    if (workload.matches("ordered-.*|group-slow")) {
      keys = new Random(1);
    }
    if (workload.startsWith("ordered-")) {
      groupSettings.put("share.key.ordering.enable", "true");
    }
    switch (workload) {
      case "drain" -> drain();
      case "ordered-drain" -> drainInTurns();
      case "single" -> single();
      case "latency" -> latency(true);
      case "group-latency" -> latency(false);
      case "slow", "ordered-slow" -> slow(true);
      case "group-slow" -> slow(false);
      case "failover" -> failover();
      default -> throw new IllegalArgumentException("unknown workload " + workload);
    }
    producer.flush();
    finishGroup();
    figures.putAll(Map.of("written", written, "missing", written - ledger.distinct, "doubled", ledger.acceptedTwice, "overtaken", ledger.overtaken));
    System.out.println(figures.entrySet().stream().map(one -> '"' + one.getKey() + "\": " + one.getValue()).collect(Collectors.joining(", ", "{", "}")));
  }

  private void finishGroup() throws InterruptedException {
    awaitDelivery(written);
    isStopping = true;
    for (Thread consumer : consumers) {
      consumer.join();
    }
    throwFailure();
  }

  // --- workloads

  /** The consumers have the default settings, so each poll acknowledges the records of the previous one. */
  private void drain() throws Exception {
    share(4, Map.of(), (consumer, records) -> records.forEach(ledger::accept));
    drainBacklogs(20_000 * seconds, 50_000 * seconds);
  }

  /**
   * Unordered and ordered groups take turns at draining one backlog, so that both have a warm client and no writes beside
   * them. The first turns warm up, and each figure is the median of the others.
   */
  private void drainInTurns() throws Exception {
    writeBacklog(100_000 * seconds);
    Map<String, List<Double>> samples = new LinkedHashMap<>();
    for (int turn = 0; turn < 2 * (WARM_TURNS + COUNTED_TURNS); turn++) {
      boolean isOrdered = turn % 2 == 1;
      group = topic + "-" + turn;
      groupSettings.put("share.key.ordering.enable", String.valueOf(isOrdered));
      ledger = new Ledger();
      isStopping = false;
      isPaused = true;
      share(4, Map.of(), (consumer, records) -> records.forEach(ledger::accept));

      int before = ledger.distinct;
      double cpuBefore = cpuSeconds();
      long beganNs = System.nanoTime();
      isPaused = false;
      awaitDelivery(written - written / 10);
      double rate = (ledger.distinct - before) * 1e9 / (System.nanoTime() - beganNs);
      awaitDelivery(written);
      double cpu = (cpuSeconds() - cpuBefore) * 1e9 / (written - before) / RECORD_BYTES;

      finishGroup();
      if (ledger.distinct < written || ledger.acceptedTwice > 0 || (isOrdered && ledger.overtaken > 0)) {
        throw new IllegalStateException("the group " + group + " has missed, repeated or reordered records");
      }
      if (turn >= 2 * WARM_TURNS) {
        String prefix = isOrdered ? "" : "unordered_";
        samples.computeIfAbsent(prefix + "records_per_s", name -> new ArrayList<>()).add(rate);
        samples.computeIfAbsent(prefix + "cpu_s_per_gb", name -> new ArrayList<>()).add(cpu);
      }
    }
    samples.forEach((name, values) -> figures.put(name, values.stream().sorted().toList().get(COUNTED_TURNS / 2)));
  }

  /** Each consumer waits for the confirmation of its accept before it fetches the next record. */
  private void single() throws Exception {
    share(32, Map.of("share.acquire.mode", "record_limit", "max.poll.records", 1), this::confirm);
    drainBacklogs(300 * seconds, 20_000 * seconds);
  }

  /**
   * Two backlogs warm up, and the third counts. Within the bounds, each is sized to last SECONDS at the previous rate.
   * The rate omits the last tenth, when some partitions are empty.
   */
  private void drainBacklogs(int minCount, int maxCount) throws Exception {
    double rate = 0;
    for (int pass = 0; pass < 3 && ledger.distinct == written; pass++) {
      int count = (int) Math.max(minCount, Math.min(maxCount, rate * seconds));
      writeBacklog(count);
      long beganNs = System.nanoTime();
      double cpuBefore = cpuSeconds();
      isPaused = false;
      awaitDelivery(written - count / 10);
      rate = (ledger.distinct - (written - count)) * 1e9 / (System.nanoTime() - beganNs);
      figures.put("records_per_s", rate);
      awaitDelivery(written);
      figures.put("cpu_s_per_gb", (cpuSeconds() - cpuBefore) * 1e9 / count / RECORD_BYTES);
    }
  }

  /** The time from `send` until `poll` returns the record, at 1,000 records/s. The first half warms up. */
  private void latency(boolean isShared) throws Exception {
    int count = 1000 * seconds;
    List<Long> latenciesNs = Collections.synchronizedList(new ArrayList<>());
    Handler handler = (consumer, records) -> {
      long nowNs = System.nanoTime();
      for (ConsumerRecord<byte[], byte[]> record : records) {
        ByteBuffer value = ByteBuffer.wrap(record.value());
        if (value.getInt() >= count) {
          latenciesNs.add(nowNs - value.getLong());
        }
        ledger.accept(record);
      }
    };
    if (isShared) {
      share(4, Map.of(), handler);
    } else {
      consumerGroup(4, handler);
    }
    writePaced(1000, 1, 2 * seconds);
    awaitDelivery(written);
    Collections.sort(latenciesNs);
    for (int percent : List.of(50, 99)) {
      figures.put("p" + percent + "_ms", latenciesNs.get((int) Math.ceil(latenciesNs.size() * percent / 100.0) - 1) / 1e6);
    }
  }

  /**
   * 3,000 records arrive per second, and one in 1,000 takes twice SECONDS. It occupies its consumer, which first accepts
   * the other records of the poll. At 20 s, that takes 60 of the 96 consumers. A consumer group has one member for each
   * partition, because more would be idle.
   */
  private void slow(boolean isShared) throws Exception {
    int rate = 3000;
    long slowNs = 2 * seconds * SECOND;
    AtomicLong others = new AtomicLong();
    AtomicLong slowUntilNs = new AtomicLong(System.nanoTime());
    Handler handler = (consumer, records) -> {
      long beganNs = System.nanoTime();
      List<ConsumerRecord<byte[], byte[]>> slow = new ArrayList<>();
      for (ConsumerRecord<byte[], byte[]> record : records) {
        // The partitions have their slow records at different times.
        if (record.offset() % 1000 == record.partition() * 1000 / PARTITIONS) {
          slow.add(record);
        } else {
          ledger.accept(record);
          acknowledge(consumer, record);
          others.incrementAndGet();
        }
      }
      commit(consumer);
      while (!slow.isEmpty() && System.nanoTime() < Math.min(beganNs + slowNs, slowUntilNs.get())) {
        LockSupport.parkNanos(50 * MS);
      }
      slow.forEach(ledger::accept);
      slow.forEach(record -> acknowledge(consumer, record));
      commit(consumer);
    };
    if (isShared) {
      share(96, Map.of("share.acquire.mode", "record_limit", "max.poll.records", 2 * BATCH, "share.acknowledgement.mode", "explicit"), handler);
    } else {
      consumerGroup(PARTITIONS, handler);
    }
    IntToDoubleFunction measure = forSeconds -> {
      long before = others.get();
      long beganNs = System.nanoTime();
      writePaced(rate, BATCH, forSeconds);
      return (others.get() - before) * 1e9 / (System.nanoTime() - beganNs);
    };
    measure.applyAsDouble((seconds + 1) / 2);
    awaitDelivery(written);
    double undisturbed = measure.applyAsDouble((seconds + 1) / 2);
    slowUntilNs.set(Long.MAX_VALUE);
    // Slow records accumulate first. The measurement then lasts as long as one of them.
    measure.applyAsDouble(seconds);
    double disturbed = measure.applyAsDouble(2 * seconds);
    slowUntilNs.set(System.nanoTime());
    figures.putAll(Map.of("records_per_s", disturbed, "undisturbed_per_s", undisturbed));
  }

  /**
   * The time from the kill until each partition of the node has delivered a record whose accept is then confirmed.
   * The consumers read a backlog, so that the recovery of a producer does not count.
   */
  private void failover() throws Exception {
    AtomicLong deadSinceNs = new AtomicLong(Long.MAX_VALUE);
    Map<Integer, Long> resumedNs = new ConcurrentHashMap<>();
    share(4, Map.of("max.poll.records", BATCH), (consumer, records) -> {
      long deliveredNs = System.nanoTime();
      Set<Integer> confirmed = confirm(consumer, records);
      if (deliveredNs > deadSinceNs.get()) {
        confirmed.forEach(partition -> resumedNs.merge(partition, deliveredNs, Math::min));
      }
    });
    int count = 60_000;
    writeBacklog(count);
    var partitions = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
    int victim = partitions.get(0).leader().id();
    isPaused = false;
    awaitDelivery(count / 5);
    long killedNs = System.nanoTime();
    nodes.get(victim - 1).destroyForcibly();
    // A response that was already on its way must not count. No election is this quick.
    deadSinceNs.set(killedNs + 20 * MS);
    awaitDelivery(written);
    long lastNs = partitions.stream()
        .filter(one -> one.leader().id() == victim && resumedNs.containsKey(one.partition()))
        .mapToLong(one -> resumedNs.get(one.partition()))
        .max().orElseThrow(() -> new IllegalStateException("no partition of the killed node delivered a record"));
    figures.put("resumed_ms", (lastNs - killedNs) / 1e6);
  }

  // --- consuming

  /** Accepts the records, and returns the partitions that confirmed it. */
  private Set<Integer> confirm(KafkaShareConsumer<byte[], byte[]> consumer, ConsumerRecords<byte[], byte[]> records) {
    Set<Integer> confirmed = new HashSet<>();
    consumer.commitSync().forEach((place, error) -> {
      if (error.isEmpty()) {
        confirmed.add(place.partition());
      }
    });
    for (ConsumerRecord<byte[], byte[]> record : records) {
      if (confirmed.contains(record.partition())) {
        ledger.accept(record);
      } else {
        ledger.deliver(record);
      }
    }
    return confirmed;
  }

  /** Here and in `commit`, null stands for a member of a consumer group, which commits by itself. */
  private static void acknowledge(KafkaShareConsumer<byte[], byte[]> consumer, ConsumerRecord<byte[], byte[]> record) {
    if (consumer != null) {
      consumer.acknowledge(record);
    }
  }

  private static void commit(KafkaShareConsumer<byte[], byte[]> consumer) {
    if (consumer == null) {
      return;
    }
    consumer.commitSync().values().forEach(outcome -> outcome.ifPresent(error -> {
      throw error;
    }));
  }

  private void share(int count, Map<String, Object> more, Handler handler) throws Exception {
    Collection<AlterConfigOp> changes = groupSettings.entrySet().stream()
        .map(one -> new AlterConfigOp(new ConfigEntry(one.getKey(), one.getValue()), AlterConfigOp.OpType.SET)).toList();
    admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), changes)).all().get();
    Map<String, Object> settings = new HashMap<>(more);
    settings.putAll(Map.of("bootstrap.servers", bootstrap, "group.id", group));
    start(count, () -> {
      try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
        consumer.subscribe(List.of(topic));
        while (!isStopping) {
          ConsumerRecords<byte[], byte[]> records = consumer.poll(POLL);
          if (!records.isEmpty()) {
            handler.handle(consumer, records);
          }
          while (isPaused && !isStopping) {
            LockSupport.parkNanos(MS);
          }
        }
      }
    });
    awaitAssignment(count, () -> {
      var described = admin.describeShareGroups(List.of(group)).all().get().get(group);
      // A member that has every partition needs no newer assignment.
      return described.members().stream()
          .filter(one -> one.memberEpoch() == described.groupEpoch() || one.assignment().topicPartitions().size() == PARTITIONS)
          .map(one -> one.assignment().topicPartitions()).toList();
    });
  }

  /** The consumers have the default settings, and commit in the background. */
  private void consumerGroup(int count, Handler handler) throws Exception {
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.offset.reset", "earliest");
    start(count, () -> {
      try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
        consumer.subscribe(List.of(topic));
        while (!isStopping) {
          handler.handle(null, consumer.poll(POLL));
        }
      }
    });
    awaitAssignment(count, () -> admin.describeConsumerGroups(List.of(topic)).all().get().get(topic).members().stream()
        .map(one -> one.assignment().topicPartitions()).toList());
  }

  private void start(int count, Runnable consume) {
    for (int number = 0; number < count; number++) {
      Thread thread = new Thread(consume);
      thread.setUncaughtExceptionHandler((ended, error) -> failure = error);
      thread.start();
      consumers.add(thread);
    }
  }

  private void awaitAssignment(int count, Callable<List<Set<TopicPartition>>> describe) throws Exception {
    for (long deadlineNs = System.nanoTime() + STUCK_NS; System.nanoTime() < deadlineNs; Thread.sleep(200)) {
      throwFailure();
      try {
        List<Set<TopicPartition>> members = describe.call();
        if (members.stream().filter(one -> !one.isEmpty()).count() == count && members.stream().flatMap(Set::stream).distinct().count() == PARTITIONS) {
          return;
        }
      } catch (ExecutionException error) {
        if (!(error.getCause() instanceof GroupIdNotFoundException)) {
          throw error;
        }
      }
    }
    throw new IllegalStateException("not all consumers were assigned partitions");
  }

  /** Returns early if delivery is stuck. The report then counts the missing records. */
  private void awaitDelivery(int count) {
    int seen = ledger.distinct;
    for (long deadlineNs = System.nanoTime() + STUCK_NS; seen < count && System.nanoTime() < deadlineNs; LockSupport.parkNanos(MS)) {
      throwFailure();
      if (ledger.distinct > seen) {
        seen = ledger.distinct;
        deadlineNs = System.nanoTime() + STUCK_NS;
      }
    }
  }

  private void throwFailure() {
    if (failure != null) {
      throw new IllegalStateException(failure);
    }
  }

  private double cpuSeconds() {
    return nodes.stream().mapToLong(node -> node.info().totalCpuDuration().orElseThrow().toNanos()).sum() / 1e9;
  }

  // --- producing

  /** Leaves the consumers paused. */
  private void writeBacklog(int count) throws InterruptedException {
    isPaused = true;
    // The running polls end first.
    Thread.sleep(2 * POLL.toMillis());
    for (int number = 0; number < count; number++) {
      send(BATCH);
    }
    producer.flush();
    throwFailure();
  }

  private void writePaced(int rate, int batch, int forSeconds) {
    long beganNs = System.nanoTime();
    for (long number = 0; number < (long) rate * forSeconds; number++) {
      long dueNs = beganNs + number / batch * batch * SECOND / rate;
      while (System.nanoTime() < dueNs) {
        LockSupport.parkNanos(dueNs - System.nanoTime());
      }
      send(batch);
    }
    throwFailure();
  }

  /** Sends one record. Without keys, the partition changes after each `batch` records. */
  private void send(int batch) {
    byte[] value = ByteBuffer.allocate(RECORD_BYTES).putInt(written).putLong(System.nanoTime()).array();
    byte[] key = keys == null ? null : ByteBuffer.allocate(Integer.BYTES).putInt(keys.nextInt(KEYS)).array();
    Integer partition = keys == null ? Integer.valueOf(written / batch % PARTITIONS) : null;
    written++;
    producer.send(new ProducerRecord<>(topic, partition, key, value), (metadata, error) -> {
      if (error != null) {
        failure = error;
      }
    });
  }
}
