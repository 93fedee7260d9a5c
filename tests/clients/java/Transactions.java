// The Java driver's requests for transactions (see Protocol.java).

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

final class Transactions {
  private static final Duration POLL = Duration.ofMillis(100);
  private final String bootstrap;
  private final Protocol protocol;

  Transactions(String bootstrap, Protocol protocol) {
    this.bootstrap = bootstrap;
    this.protocol = protocol;
  }

  private KafkaProducer<String, String> producer(JsonNode fields) {
    Map<String, Object> settings = Driver.where(bootstrap);
    settings.put("transactional.id", fields.get("transactional_id").asText());
    settings.put("transaction.timeout.ms", fields.get("timeout_ms").asText());
    return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
  }

  private KafkaConsumer<String, String> consumer(Map<String, Object> more) {
    Map<String, Object> settings = Driver.where(bootstrap);
    settings.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", "false"));
    String rack = System.getenv("FLOE_CLIENT_RACK");
    if (rack != null) {
      settings.put("client.rack", rack);
    }
    settings.putAll(more);
    return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
  }

  Map<String, Object> transact(JsonNode fields) throws Exception {
    try (KafkaProducer<String, String> producer = producer(fields)) {
      producer.initTransactions();
      for (JsonNode transaction : fields.get("transactions")) {
        producer.beginTransaction();
        for (JsonNode topic : fields.get("topics")) {
          producer.send(new ProducerRecord<String, String>(topic.asText(), 0, null, transaction.get("value").asText())).get();
        }
        if (transaction.get("hold").asBoolean()) {
          Protocol.event(Map.of("holding", true));
          while (!protocol.leaveWanted()) {
            Thread.sleep(20);
          }
        }
        if (transaction.get("commit").asBoolean()) {
          producer.commitTransaction();
        } else {
          producer.abortTransaction();
        }
      }
    }
    return Map.of();
  }

  Map<String, Object> copy(JsonNode fields) {
    Map<String, Object> member = Map.of(
        "group.id", fields.get("group").asText(), "isolation.level", "read_committed", "max.poll.records", fields.get("count").asText(),
        "session.timeout.ms", fields.get("session_ms").asText(), "heartbeat.interval.ms", "1000");
    try (KafkaProducer<String, String> producer = producer(fields); KafkaConsumer<String, String> consumer = consumer(member)) {
      producer.initTransactions();
      consumer.subscribe(List.of(fields.get("topic").asText()));
      while (!protocol.leaveWanted()) {
        ConsumerRecords<String, String> records = consumer.poll(POLL);
        if (records.isEmpty()) {
          continue;
        }
        producer.beginTransaction();
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (ConsumerRecord<String, String> record : records) {
          producer.send(new ProducerRecord<String, String>(fields.get("output").asText(), record.partition(), null, record.value()));
          offsets.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
        }
        producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
        producer.commitTransaction();
        Protocol.event(Map.of("copied", records.count()));
      }
    }
    return Map.of();
  }

  Map<String, Object> readIsolated(JsonNode fields) {
    List<String> values = new ArrayList<>();
    try (KafkaConsumer<String, String> consumer = consumer(Map.of("isolation.level", fields.get("isolation").asText()))) {
      consumer.assign(List.of(new TopicPartition(fields.get("topic").asText(), fields.get("partition").asInt())));
      long deadline = System.currentTimeMillis() + fields.get("timeout_ms").asLong();
      while (System.currentTimeMillis() < deadline) {
        consumer.poll(POLL).forEach(record -> values.add(record.value()));
        if (values.size() >= fields.get("count").asInt()) {
          deadline = Math.min(deadline, System.currentTimeMillis() + fields.get("linger_ms").asLong());
        }
      }
    }
    return Map.of("values", values);
  }
}
