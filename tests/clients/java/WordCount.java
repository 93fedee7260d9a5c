// A word count with Kafka Streams, as its own documentation writes it (see Protocol.java). Settings are the
// defaults but for shorter intervals; processing is at least once, unless the request's settings change that.

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Arrays;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;

public final class WordCount {
  public static void main(String[] arguments) throws Exception {
    Protocol protocol = new Protocol();
    protocol.serve((operation, fields) -> {
      switch (operation) {
        case "about": return Map.of("version", Protocol.kafkaVersion());
        case "count": return count(protocol, arguments[0], fields);
        default: throw new Protocol.Lacks("has no " + operation);
      }
    });
  }

  /** Counts until asked to leave; an exception in a stream thread ends it. */
  private static Map<String, Object> count(Protocol protocol, String bootstrap, JsonNode fields) throws Exception {
    Properties settings = StreamsRunner.settings(bootstrap, fields);
    settings.put(StreamsConfig.NUM_STREAM_THREADS_CONFIG, "2");
    settings.put("repartition.purge.interval.ms", "500");
    settings.putAll(Protocol.texts(fields.path("settings")));

    StreamsBuilder builder = new StreamsBuilder();
    builder.<String, String>stream(fields.get("input").asText())
        .flatMapValues(text -> Arrays.asList(text.split("\\W+")))
        .filter((key, word) -> !word.isEmpty())
        .groupBy((key, word) -> word)
        .count(Materialized.as("words"))
        .toStream()
        .mapValues(String::valueOf)
        .to(fields.get("output").asText());

    return StreamsRunner.run(protocol, new KafkaStreams(builder.build(), settings), () -> {});
  }
}
