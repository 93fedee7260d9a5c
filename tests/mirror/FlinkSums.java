// A Flink job that reads numbers from a topic, and writes each with the sum of all so far (see ../clients/java/Protocol.java).
// It commits no offsets, so only its checkpoints know where it continues.

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public final class FlinkSums {
  public static void main(String[] arguments) throws Exception {
    Protocol protocol = new Protocol();
    protocol.serve((operation, fields) -> {
      if (!operation.equals("sum")) {
        throw new Protocol.Lacks("has no " + operation);
      }
      return sum(protocol, arguments[0], fields);
    });
  }

  /** Runs until it is asked to leave, and then stops with a savepoint. */
  private static Map<String, Object> sum(Protocol protocol, String bootstrap, JsonNode fields) throws Exception {
    Configuration settings = Configuration.fromMap(Protocol.texts(fields.get("settings")));
    StreamExecutionEnvironment flink = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
    KafkaSource<String> source = KafkaSource.<String>builder()
        .setBootstrapServers(bootstrap)
        .setTopics(fields.get("input").asText())
        .setValueOnlyDeserializer(new SimpleStringSchema())
        .setProperty("isolation.level", "read_committed")
        .build();
    String output = fields.get("output").asText();
    KafkaSink<String> sink = KafkaSink.<String>builder()
        .setBootstrapServers(bootstrap)
        .setRecordSerializer(KafkaRecordSerializationSchema.builder().setTopic(output).setValueSerializationSchema(new SimpleStringSchema()).build())
        .setDeliveryGuarantee(DeliveryGuarantee.valueOf(fields.get("guarantee").asText()))
        .setTransactionalIdPrefix(output)
        .setProperty("transaction.timeout.ms", "600000")
        .build();
    flink.fromSource(source, WatermarkStrategy.<String>noWatermarks(), "numbers").uid("numbers")
        .map(number -> number + " " + number)
        .keyBy(pair -> 0)
        .reduce((before, pair) -> pair.split(" ")[0] + " " + (sumOf(before) + sumOf(pair))).uid("sum")
        .sinkTo(sink).uid(fields.get("sink_uid").asText());
    JobClient job = flink.executeAsync();
    var result = job.getJobExecutionResult();
    while (!protocol.leaveWanted()) {
      if (result.isDone()) {
        result.get();
      }
      Thread.sleep(50);
    }
    return Map.of("savepoint", job.stopWithSavepoint(false, fields.get("savepoints").asText(), SavepointFormatType.CANONICAL).get());
  }

  private static long sumOf(String pair) {
    return Long.parseLong(pair.split(" ")[1]);
  }
}
