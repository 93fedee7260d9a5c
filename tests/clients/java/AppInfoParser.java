// The file connector of Kafka 4.3 (see pom.xml) takes its version from this class, which Kafka 4.4 has moved.

package org.apache.kafka.common.utils;

public final class AppInfoParser {
  public static String getVersion() {
    return org.apache.kafka.common.utils.internals.AppInfoParser.getVersion();
  }
}
