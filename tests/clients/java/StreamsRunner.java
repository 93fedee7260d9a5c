// The settings and the life cycle that the Kafka Streams applications of the tests share.

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

final class StreamsRunner {
  private static final Duration CLOSE_LIMIT = Duration.ofSeconds(30);

  /** The default settings, except for shorter intervals. Processing is at least once. */
  static Properties settings(String bootstrap, JsonNode fields) {
    Properties settings = new Properties();
    settings.putAll(Driver.where(bootstrap));
    settings.put(StreamsConfig.APPLICATION_ID_CONFIG, fields.get("application").asText());
    settings.put(StreamsConfig.STATE_DIR_CONFIG, fields.get("state_dir").asText());
    settings.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, "500");
    settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
    settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
    settings.put(StreamsConfig.consumerPrefix("auto.offset.reset"), "earliest");
    // Streams never leaves its group: the next instance waits for the session of the last one.
    settings.put(StreamsConfig.consumerPrefix("session.timeout.ms"), "6000");
    settings.put(StreamsConfig.consumerPrefix("heartbeat.interval.ms"), "1000");
    return settings;
  }

  /** Runs the application, and `tick` regularly, until it is asked to leave. An exception in a stream thread ends it. */
  static Map<String, Object> run(Protocol protocol, KafkaStreams streams, Runnable tick) throws InterruptedException {
    Throwable[] failure = new Throwable[1];
    streams.setUncaughtExceptionHandler(error -> {
      failure[0] = error;
      return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
    });
    streams.setStateListener((now, before) -> Protocol.event(Map.of("state", now.name())));
    streams.start();
    boolean closed;
    try {
      while (!protocol.leaveWanted()) {
        if (failure[0] != null) {
          throw new IllegalStateException(failure[0]);
        }
        tick.run();
        Thread.sleep(50);
      }
    } finally {
      closed = streams.close(CLOSE_LIMIT);
    }
    if (!closed || failure[0] != null) {
      throw new IllegalStateException("closed: " + closed, failure[0]);
    }
    return Map.of();
  }
}
