// The requests of the Java driver for share groups. Older clients never load this class.

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

final class Shares {
  private final String bootstrap;
  /** The records of the last poll, by partition and offset. */
  private final Map<List<Long>, ConsumerRecord<byte[], byte[]>> held = new HashMap<>();
  private KafkaShareConsumer<byte[], byte[]> consumer;
  private Admin admin;

  Shares(String bootstrap) {
    this.bootstrap = bootstrap;
  }

  Map<String, Object> answer(String operation, JsonNode fields) throws Exception {
    switch (operation) {
      case "share_join" -> join(fields);
      case "share_poll" -> {
        return Map.of("records", poll(fields.get("timeout_ms").asLong()));
      }
      case "share_acknowledge" -> {
        return Map.of("errors", acknowledge(fields.get("acknowledgements")));
      }
      case "share_close" -> consumer.close();
      case "share_configure" -> configure(fields);
      case "share_configs" -> {
        Map<String, String> configs = new HashMap<>();
        Driver.got(admin().describeConfigs(List.of(resource(fields))).all()).get(resource(fields)).entries()
            .forEach(one -> configs.put(one.name(), one.value()));
        return Map.of("configs", configs);
      }
      default -> throw new Protocol.Lacks("has no " + operation.replace('_', ' '));
    }
    return Map.of();
  }

  private void join(JsonNode fields) {
    Map<String, Object> settings = Driver.where(bootstrap);
    settings.put("group.id", fields.get("group").asText());
    settings.put("share.acknowledgement.mode", "explicit");
    settings.put("max.poll.records", fields.get("count").asInt());
    settings.put("share.acquire.mode", fields.get("record_limit").asBoolean() ? "record_limit" : "batch_optimized");
    consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    consumer.subscribe(List.of(fields.get("topic").asText()));
  }

  private List<Object> poll(long timeoutMs) {
    List<Object> rows = new ArrayList<>();
    held.clear();
    for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(timeoutMs))) {
      held.put(List.of((long) record.partition(), record.offset()), record);
      rows.add(Map.of(
          "partition", record.partition(), "offset", record.offset(), "deliveries", record.deliveryCount().orElseThrow(),
          "value", new String(record.value(), StandardCharsets.UTF_8)));
    }
    return rows;
  }

  private List<Object> acknowledge(JsonNode acknowledgements) {
    for (JsonNode one : acknowledgements) {
      AcknowledgeType type = AcknowledgeType.valueOf(one.get("type").asText().toUpperCase(Locale.ROOT));
      consumer.acknowledge(held.get(List.of(one.get("partition").asLong(), one.get("offset").asLong())), type);
    }
    List<Object> errors = new ArrayList<>();
    consumer.commitSync().forEach((place, outcome) -> outcome.ifPresent(error -> {
      Map<String, Object> failure = new HashMap<>(Map.of("partition", place.partition(), "message", error.toString()));
      failure.put("code", Protocol.code(error));
      errors.add(failure);
    }));
    return errors;
  }

  private void configure(JsonNode fields) throws Exception {
    List<AlterConfigOp> changes = new ArrayList<>();
    fields.get("configs").fields().forEachRemaining(one -> changes.add(new AlterConfigOp(
        new ConfigEntry(one.getKey(), one.getValue().textValue()),
        one.getValue().isNull() ? AlterConfigOp.OpType.DELETE : AlterConfigOp.OpType.SET)));
    Driver.got(admin().incrementalAlterConfigs(Map.of(resource(fields), changes)).all());
  }

  private static ConfigResource resource(JsonNode fields) {
    return new ConfigResource(ConfigResource.Type.GROUP, fields.get("group").asText());
  }

  private Admin admin() {
    if (admin == null) {
      admin = Admin.create(Driver.where(bootstrap));
    }
    return admin;
  }
}
