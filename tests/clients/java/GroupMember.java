// A group member of the Java driver, which runs on its own thread between "member_start" and "member_stop".

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

final class GroupMember implements ConsumerRebalanceListener {
  private static final Duration POLL = Duration.ofMillis(100);
  private final String bootstrap;
  private final JsonNode fields;
  private volatile boolean isStopping;

  private GroupMember(String bootstrap, JsonNode fields) {
    this.bootstrap = bootstrap;
    this.fields = fields;
  }

  static GroupMember start(String bootstrap, JsonNode fields) {
    GroupMember member = new GroupMember(bootstrap, fields);
    new Thread(member::run).start();
    return member;
  }

  void stop() {
    isStopping = true;
  }

  @Override
  public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
    report("assigned", partitions.stream().map(TopicPartition::partition).toList());
  }

  @Override
  public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
    report("revoked", partitions.stream().map(TopicPartition::partition).toList());
  }

  private String text(String field) {
    return fields.get(field).asText();
  }

  private void report(String kind, Object detail) {
    Protocol.event(Map.of("member", text("member"), "kind", kind, "detail", detail));
  }

  private void run() {
    try (KafkaProducer<String, String> producer = producer(); KafkaConsumer<String, String> consumer = consumer()) {
      if (producer != null) {
        producer.initTransactions();
      }

      consumer.subscribe(List.of(text("topic")), this);
      while (!isStopping) {
        process(consumer.poll(POLL), consumer, producer);
      }
    } catch (RuntimeException error) {
      error.printStackTrace();
      report("failed", error.toString());
      return;
    }
    report("closed", "");
  }

  /** Returns null unless the member is a pipeline. */
  private KafkaProducer<String, String> producer() {
    if (text("transactional_id").isEmpty()) {
      return null;
    }

    Map<String, Object> settings = Driver.where(bootstrap);
    settings.put("transactional.id", text("transactional_id"));
    return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
  }

  private KafkaConsumer<String, String> consumer() {
    Map<String, Object> settings = Driver.where(bootstrap);
    settings.putAll(Map.of("group.id", text("group"), "group.protocol", text("protocol"), "client.id", text("member").replace('/', '-')));
    settings.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", "false", "isolation.level", "read_committed"));
    if (!text("instance_id").isEmpty()) {
      settings.put("group.instance.id", text("instance_id"));
    }

    if (text("protocol").equals("classic")) {
      Class<?> assignor = fields.get("cooperative").asBoolean() ? CooperativeStickyAssignor.class : RangeAssignor.class;
      settings.put("partition.assignment.strategy", assignor.getName());
      settings.putAll(Map.of("heartbeat.interval.ms", text("heartbeat_ms"), "session.timeout.ms", text("session_ms")));
    }
    return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
  }

  private void process(ConsumerRecords<String, String> batch, KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer) {
    if (batch.isEmpty()) {
      return;
    }

    List<List<Long>> records = new ArrayList<>();
    batch.forEach(record -> records.add(List.of((long) record.partition(), record.offset())));
    report("read", records);

    try {
      if (producer == null) {
        consumer.commitSync(batch.nextOffsets());
      } else {
        copy(batch, consumer, producer);
      }
      report("committed", records);
    } catch (KafkaException refusal) {
      Map<String, Object> detail = new HashMap<>(Map.of("message", refusal.toString()));
      // The client reports a stale generation and an unknown member with the same exception, which has no code.
      detail.put("code", refusal instanceof CommitFailedException ? Integer.valueOf(Errors.ILLEGAL_GENERATION.code()) : Protocol.code(refusal));
      report("refused", detail);
    }
  }

  /** Runs one transaction. If that fails, aborts it and rewinds the consumer. */
  private void copy(ConsumerRecords<String, String> batch, KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer) {
    producer.beginTransaction();
    try {
      for (ConsumerRecord<String, String> record : batch) {
        producer.send(new ProducerRecord<String, String>(text("output"), 0, null, record.partition() + ":" + record.offset()));
      }
      producer.sendOffsetsToTransaction(batch.nextOffsets(), consumer.groupMetadata());
      producer.commitTransaction();
    } catch (KafkaException refusal) {
      producer.abortTransaction();
      batch.partitions().forEach(partition -> consumer.seek(partition, batch.records(partition).get(0).offset()));
      throw refusal;
    }
  }
}
