// A Kafka Streams application that collects the items of each key, and deletes the key at "checkout" (see Protocol.java).
// Processing a record twice does not change the result. Events report the restoration and the content of the store.

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.QueryableStoreTypes;

public final class Baskets implements StateRestoreListener {
  private static final String STORE = "baskets";
  /** The pause after each restored batch, which gives the harness time to kill a node during the restoration. */
  private static final long RESTORE_PAUSE_NS = 150_000_000;

  private Map<String, String> reported;

  public static void main(String[] arguments) throws Exception {
    Protocol protocol = new Protocol();
    protocol.serve((operation, fields) -> {
      if (!operation.equals("run")) {
        throw new Protocol.Lacks("has no " + operation);
      }
      return new Baskets().run(protocol, arguments[0], fields);
    });
  }

  private Map<String, Object> run(Protocol protocol, String bootstrap, JsonNode fields) throws Exception {
    Properties settings = StreamsRunner.settings(bootstrap, fields);
    // Every update reaches the changelog, in small batches. The restoration fetches one batch at a time.
    settings.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, "0");
    settings.put(StreamsConfig.producerPrefix("batch.size"), "400");
    settings.put(StreamsConfig.restoreConsumerPrefix("max.partition.fetch.bytes"), "1");

    StreamsBuilder builder = new StreamsBuilder();
    Materialized<String, String, KeyValueStore<Bytes, byte[]>> store = Materialized.as(STORE);
    builder.<String, String>stream(fields.get("input").asText())
        .groupByKey()
        .aggregate(() -> "", Baskets::add, store.withLoggingEnabled(Protocol.texts(fields.get("changelog"))));

    KafkaStreams streams = new KafkaStreams(builder.build(), settings);
    streams.setGlobalStateRestoreListener(this);
    return StreamsRunner.run(protocol, streams, () -> report(streams));
  }

  private static String add(String key, String item, String basket) {
    if (item.equals("checkout")) {
      return null;
    }
    TreeSet<String> items = new TreeSet<>(List.of(basket.split(",")));
    items.remove("");
    items.add(item);
    return String.join(",", items);
  }

  /** Reports the whole store if it has changed. */
  private void report(KafkaStreams streams) {
    Map<String, String> content = new TreeMap<>();
    var query = StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.<String, String>keyValueStore());
    try (var entries = streams.store(query).all()) {
      entries.forEachRemaining(entry -> content.put(entry.key, entry.value));
    } catch (InvalidStateStoreException restoringOrRebalancing) {
      return;
    }
    if (!content.equals(reported)) {
      reported = content;
      Protocol.event(Map.of("store", content));
    }
  }

  @Override
  public void onRestoreStart(TopicPartition partition, String store, long startOffset, long endOffset) {}

  @Override
  public void onBatchRestored(TopicPartition partition, String store, long batchEndOffset, long count) {
    Protocol.event(Map.of("restored", count));
    LockSupport.parkNanos(RESTORE_PAUSE_NS);
  }

  @Override
  public void onRestoreEnd(TopicPartition partition, String store, long total) {
    Protocol.event(Map.of("restored_total", total));
  }
}
