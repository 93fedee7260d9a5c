// A Kafka Connect worker in distributed mode, which runs until it is asked to leave (see Protocol.java).

import com.fasterxml.jackson.databind.JsonNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.connect.cli.ConnectDistributed;

public final class ConnectWorker {
  public static void main(String[] arguments) throws Exception {
    Protocol protocol = new Protocol();
    protocol.serve((operation, fields) -> {
      if (!operation.equals("work")) {
        throw new Protocol.Lacks("has no " + operation);
      }
      return work(protocol, arguments[0], fields);
    });
  }

  private static Map<String, Object> work(Protocol protocol, String bootstrap, JsonNode fields) throws Exception {
    Map<String, String> settings = new HashMap<>(Protocol.texts(fields.get("settings")));
    // The clients of connectors do not inherit the worker's security settings.
    for (String prefix : List.of("", "producer.", "consumer.", "admin.")) {
      Driver.where(bootstrap).forEach((name, value) -> settings.put(prefix + name, value.toString()));
    }
    Protocol.event(Map.of("starting", true));
    var connect = new ConnectDistributed().startConnect(settings);
    try {
      while (!protocol.leaveWanted()) {
        Thread.sleep(50);
      }
    } finally {
      connect.stop();
    }
    return Map.of();
  }
}
