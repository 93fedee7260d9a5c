// Runs small transactions back to back with Kafka's Java client, and prints one JSON line with the results.
//
// Usage: java TransactionLoad.java BOOTSTRAP TOPIC PRODUCERS WARM_UP_SECONDS SECONDS
//
// Each transaction writes one record to each of the topic's three partitions. Its latency is the time from
// beginTransaction until commitTransaction returns. Apart from the transactional id, all settings are the defaults.

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class TransactionLoad {
  private static final int PARTITIONS = 3;
  private static final byte[] VALUE = new byte[100];
  private static final long READ_LIMIT_NS = TimeUnit.SECONDS.toNanos(60);

  private final String bootstrap;
  private final String topic;
  /** All committed transactions, including those of the warm-up. */
  private final AtomicLong committed = new AtomicLong();

  private TransactionLoad(String bootstrap, String topic) {
    this.bootstrap = bootstrap;
    this.topic = topic;
  }

  public static void main(String[] arguments) throws Exception {
    TransactionLoad load = new TransactionLoad(arguments[0], arguments[1]);
    long seconds = Long.parseLong(arguments[4]);
    try (KafkaConsumer<byte[], byte[]> consumer = load.consumerAtEnd()) {
      List<Long> latenciesNs = load.run(Integer.parseInt(arguments[2]), Long.parseLong(arguments[3]), seconds);
      if (latenciesNs.isEmpty()) {
        throw new IllegalStateException("no transaction was committed during the measurement");
      }
      Collections.sort(latenciesNs);
      long written = load.committed.get() * PARTITIONS;
      System.out.printf(
          Locale.ROOT, "{\"transactions_per_s\": %f, \"p50_ms\": %f, \"p99_ms\": %f, \"written\": %d, \"read\": %d}%n",
          (double) latenciesNs.size() / seconds, percentileMs(latenciesNs, 50), percentileMs(latenciesNs, 99), written, count(consumer, written));
    }
  }

  private static double percentileMs(List<Long> sortedNs, int percent) {
    return sortedNs.get((int) Math.ceil(sortedNs.size() * percent / 100.0) - 1) / 1e6;
  }

  /** Returns the latencies of the transactions that ended after the warm-up. */
  private List<Long> run(int producerCount, long warmUpSeconds, long seconds) throws Exception {
    List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    ExecutorService threads = Executors.newFixedThreadPool(producerCount);
    try {
      for (int number = 0; number < producerCount; number++) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", topic + "-" + number);
        producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
        producers.get(number).initTransactions();
      }
      long startNs = System.nanoTime() + TimeUnit.SECONDS.toNanos(warmUpSeconds);
      long endNs = startNs + TimeUnit.SECONDS.toNanos(seconds);
      List<Future<List<Long>>> running = new ArrayList<>();
      for (KafkaProducer<byte[], byte[]> producer : producers) {
        running.add(threads.submit(() -> transact(producer, startNs, endNs)));
      }
      List<Long> latenciesNs = new ArrayList<>();
      for (Future<List<Long>> one : running) {
        latenciesNs.addAll(one.get());
      }
      return latenciesNs;
    } finally {
      threads.shutdownNow();
      producers.forEach(producer -> producer.close(Duration.ofSeconds(5)));
    }
  }

  private List<Long> transact(KafkaProducer<byte[], byte[]> producer, long startNs, long endNs) {
    List<Long> latenciesNs = new ArrayList<>();
    for (long begunNs = System.nanoTime(); begunNs < endNs; begunNs = System.nanoTime()) {
      producer.beginTransaction();
      for (int partition = 0; partition < PARTITIONS; partition++) {
        producer.send(new ProducerRecord<byte[], byte[]>(topic, partition, null, VALUE));
      }
      producer.commitTransaction();
      long nowNs = System.nanoTime();
      committed.incrementAndGet();
      if (startNs <= nowNs && nowNs < endNs) {
        latenciesNs.add(nowNs - begunNs);
      }
    }
    return latenciesNs;
  }

  /** The consumer fetches nothing until it is polled, so it does not disturb the measurement. */
  private KafkaConsumer<byte[], byte[]> consumerAtEnd() {
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed");
    KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    List<TopicPartition> partitions = new ArrayList<>();
    for (int partition = 0; partition < PARTITIONS; partition++) {
      partitions.add(new TopicPartition(topic, partition));
    }
    consumer.assign(partitions);
    consumer.endOffsets(partitions).forEach((partition, end) -> consumer.seek(partition, end.longValue()));
    return consumer;
  }

  /** Reads until it has the expected number of records and no more arrive. */
  private static long count(KafkaConsumer<byte[], byte[]> consumer, long expected) {
    long read = 0;
    long deadlineNs = System.nanoTime() + READ_LIMIT_NS;
    while (System.nanoTime() < deadlineNs) {
      int more = consumer.poll(Duration.ofSeconds(1)).count();
      read += more;
      if (more == 0 && read >= expected) {
        break;
      }
    }
    return read;
  }
}
