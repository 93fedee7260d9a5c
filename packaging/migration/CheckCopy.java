// Checks whether MirrorMaker 2 has copied all committed records and translated the offsets of all groups.
//
//   java -cp 'KAFKA_HOME/libs/*' CheckCopy.java MIRRORMAKER_PROPERTIES SOURCE_ALIAS TARGET_ALIAS
//
// End offsets cannot tell, because MirrorMaker skips aborted records and transaction markers, and repeats records after a
// crash. This program instead reads each source partition from the last offset that MirrorMaker has stored. It changes nothing.
// Exit codes: 0 the copy is complete, 1 it is not or a cluster did not respond, 2 invalid usage.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.connect.mirror.DefaultGroupFilter;
import org.apache.kafka.connect.mirror.DefaultTopicFilter;
import org.apache.kafka.connect.mirror.IdentityReplicationPolicy;

public final class CheckCopy {
  private static final Duration POLL = Duration.ofMillis(200);
  private static final Duration READ_LIMIT = Duration.ofMinutes(5);

  private final IdentityReplicationPolicy policy = new IdentityReplicationPolicy();
  private final DefaultTopicFilter topicFilter = new DefaultTopicFilter();
  private final DefaultGroupFilter groupFilter = new DefaultGroupFilter();
  private final Cluster source;
  private final Cluster target;
  private final Map<TopicPartition, Long> targetEnds;
  /** For each mirrored partition of the source, the offset from which MirrorMaker has yet to copy. */
  private final Map<TopicPartition, Long> nextOffsets = new HashMap<>();
  /** The partitions in which the last copied offset is still in the source's log. */
  private final Set<TopicPartition> retained = new HashSet<>();
  private final Set<String> problems = new TreeSet<>();

  public static void main(String[] arguments) throws Exception {
    if (arguments.length != 3) {
      System.err.println("usage: CheckCopy.java MIRRORMAKER_PROPERTIES SOURCE_ALIAS TARGET_ALIAS");
      System.exit(2);
    }
    Properties all = new Properties();
    try (InputStream file = Files.newInputStream(Path.of(arguments[0]))) {
      all.load(file);
    }
    String enabled = arguments[1] + "->" + arguments[2] + ".enabled";
    if (!Boolean.parseBoolean(all.getProperty(enabled, all.getProperty("enabled", "")).trim())) {
      System.err.println("the properties file does not set " + enabled + " = true, so check the order of the aliases");
      System.exit(2);
    }
    CheckCopy check = new CheckCopy(all, Cluster.connect(all, arguments[1]), Cluster.connect(all, arguments[2]));
    check.checkRecords();
    int groups = check.checkGroups();
    check.problems.forEach(problem -> System.out.println("INCOMPLETE: " + problem));
    if (check.problems.isEmpty()) {
      System.out.println("the copy is complete: " + check.nextOffsets.size() + " partitions, " + groups + " groups");
    }
    System.exit(check.problems.isEmpty() ? 0 : 1);
  }

  private CheckCopy(Properties all, Cluster source, Cluster target) throws Exception {
    this.source = source;
    this.target = target;
    Map<String, Object> flow = withPrefix(all, "");
    flow.putAll(withPrefix(all, source.alias + "->" + target.alias + "."));
    flow.put("source.cluster.alias", source.alias);
    policy.configure(flow);
    topicFilter.configure(flow);
    groupFilter.configure(flow);
    targetEnds = target.highWatermarks();
  }

  private static Map<String, Object> withPrefix(Properties all, String prefix) {
    Map<String, Object> found = new HashMap<>();
    for (String key : all.stringPropertyNames()) {
      if (key.startsWith(prefix)) {
        found.put(key.substring(prefix.length()), all.getProperty(key).trim());
      }
    }
    return found;
  }

  private boolean isMirrored(String topic) {
    return topicFilter.shouldReplicateTopic(topic) && !policy.isInternalTopic(topic) && !target.alias.equals(policy.topicSource(topic));
  }

  private TopicPartition inTarget(TopicPartition partition) {
    return new TopicPartition(policy.formatRemoteTopic(source.alias, partition.topic()), partition.partition());
  }

  /** Reads the offset of the last copied record of each partition from MirrorMaker's topic in the target. */
  private Map<TopicPartition, Long> lastCopiedOffsets() throws Exception {
    String topic = "mm2-offsets." + source.alias + ".internal";
    List<TopicPartition> partitions = targetEnds.keySet().stream().filter(one -> one.topic().equals(topic)).toList();
    Map<TopicPartition, Long> copied = new HashMap<>();
    ObjectMapper json = new ObjectMapper();
    target.consumer.assign(partitions);
    Map<TopicPartition, Long> unread = new HashMap<>(target.consumer.endOffsets(partitions));
    for (Instant begun = Instant.now(); target.hasUnread(unread, begun); ) {
      for (var record : target.consumer.poll(POLL)) {
        JsonNode key = json.readTree(record.key());
        if (key.path(0).asText().equals("MirrorSourceConnector")) {
          TopicPartition partition = new TopicPartition(key.at("/1/topic").asText(), key.at("/1/partition").asInt());
          copied.put(partition, record.value() == null ? -1 : json.readTree(record.value()).path("offset").asLong());
        }
      }
    }
    return copied;
  }

  private void checkRecords() throws Exception {
    Map<TopicPartition, Long> ends = source.highWatermarks();
    ends.keySet().stream().map(TopicPartition::topic).distinct().sorted()
        .filter(topic -> !isMirrored(topic) && !topic.startsWith("__") && !policy.isMM2InternalTopic(topic))
        .forEach(topic -> System.out.println("warning: MirrorMaker does not copy topic " + topic));
    ends.keySet().removeIf(partition -> !isMirrored(partition.topic()));
    if (ends.isEmpty()) {
      problems.add(source.alias + " lists no topic to copy, so check the topic filter and the user's permissions");
      return;
    }
    Map<TopicPartition, Long> copied = lastCopiedOffsets();
    Map<TopicPartition, Long> starts = source.consumer.beginningOffsets(ends.keySet());
    Map<TopicPartition, Long> unread = new HashMap<>(source.consumer.endOffsets(ends.keySet()));
    source.consumer.assign(ends.keySet());
    for (TopicPartition partition : ends.keySet()) {
      Long targetEnd = targetEnds.get(inTarget(partition));
      if (targetEnd == null) {
        problems.add(inTarget(partition) + " does not exist in " + target.alias);
      }
      if (unread.get(partition) < ends.get(partition)) {
        problems.add(partition + " has an open transaction at offset " + unread.get(partition));
      }
      // If nothing was ever written to the target partition, the stored offset is from an earlier migration.
      long last = targetEnd == null || targetEnd == 0 ? -1 : copied.getOrDefault(partition, -1L);
      if (last >= ends.get(partition)) {
        problems.add(partition + " ends before MirrorMaker's stored offset " + last + ", so the topic was recreated or truncated");
      } else if (last >= starts.get(partition)) {
        retained.add(partition);
      } else if (last >= 0 && last + 1 < starts.get(partition)) {
        System.out.println("warning: offsets " + (last + 1) + " to " + (starts.get(partition) - 1) + " of " + partition + " were deleted before MirrorMaker read them");
      }
      nextOffsets.put(partition, Math.max(last + 1, starts.get(partition)));
      source.consumer.seek(partition, nextOffsets.get(partition));
    }
    for (Instant begun = Instant.now(); source.hasUnread(unread, begun); ) {
      var records = source.consumer.poll(POLL);
      for (TopicPartition partition : records.partitions()) {
        problems.add(partition + " is not copied from offset " + records.records(partition).get(0).offset() + " to its end at " + ends.get(partition));
        unread.remove(partition);
      }
      source.consumer.pause(records.partitions());
    }
  }

  /** Only the offset of a group without lag can be translated exactly. Returns the number of groups with offsets. */
  private int checkGroups() throws Exception {
    for (var listing : source.admin.listGroups(new ListGroupsOptions()).all().get()) {
      listing.type().filter(type -> type == GroupType.SHARE || type == GroupType.STREAMS).ifPresent(type ->
          System.out.println("warning: the offsets of " + type + " group " + listing.groupId() + " are not checked"));
    }
    Set<String> groups = new HashSet<>();
    for (var listing : source.admin.listGroups(ListGroupsOptions.forConsumerGroups()).all().get()) {
      String group = listing.groupId();
      if (!groupFilter.shouldReplicateGroup(group)) {
        continue;
      }
      Map<TopicPartition, OffsetAndMetadata> translated = target.committed(group);
      source.committed(group).forEach((partition, committed) -> {
        long targetEnd = targetEnds.getOrDefault(inTarget(partition), 0L);
        if (committed == null || !nextOffsets.containsKey(partition) || targetEnd == 0) {
          return;
        }
        groups.add(group);
        OffsetAndMetadata offset = translated.get(inTarget(partition));
        boolean hasLag = committed.offset() < nextOffsets.get(partition);
        if (hasLag && retained.contains(partition) && offset != null && offset.offset() >= targetEnd) {
          // MirrorMaker never moves a group's offset backwards.
          problems.add("group " + group + " has lag in " + partition + ", but would skip those records in " + target.alias);
        } else if (hasLag) {
          String start = offset == null ? "where its auto.offset.reset says" : "at offset " + offset.offset() + " in " + target.alias;
          System.out.println("warning: group " + group + " has lag in " + partition + ", and will start " + start);
        } else if (offset == null || offset.offset() != targetEnd) {
          problems.add("the offset of group " + group + " in " + partition + " is not translated");
        }
      });
    }
    return groups.size();
  }

  private record Cluster(String alias, Admin admin, KafkaConsumer<byte[], byte[]> consumer) {
    static Cluster connect(Properties all, String alias) {
      Map<String, Object> own = withPrefix(all, alias + ".");
      if (!own.containsKey("bootstrap.servers")) {
        System.err.println("the properties file does not set " + alias + ".bootstrap.servers");
        System.exit(2);
      }
      Admin admin = Admin.create(own);
      own.putAll(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest", "allow.auto.create.topics", "false"));
      return new Cluster(alias, admin, new KafkaConsumer<>(own, new ByteArrayDeserializer(), new ByteArrayDeserializer()));
    }

    Map<TopicPartition, Long> highWatermarks() throws Exception {
      Map<TopicPartition, OffsetSpec> latest = new HashMap<>();
      Collection<String> topics = admin.listTopics().names().get();
      admin.describeTopics(topics).allTopicNames().get().forEach((name, topic) ->
          topic.partitions().forEach(one -> latest.put(new TopicPartition(name, one.partition()), OffsetSpec.latest())));
      Map<TopicPartition, Long> ends = new HashMap<>();
      admin.listOffsets(latest).all().get().forEach((partition, end) -> ends.put(partition, end.offset()));
      return ends;
    }

    Map<TopicPartition, OffsetAndMetadata> committed(String group) throws Exception {
      return admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
    }

    /** Removes the partitions that the consumer has read to their end offsets, and returns whether any are left. */
    boolean hasUnread(Map<TopicPartition, Long> ends, Instant begun) {
      ends.entrySet().removeIf(end -> consumer.position(end.getKey()) >= end.getValue());
      if (!ends.isEmpty() && Instant.now().isAfter(begun.plus(READ_LIMIT))) {
        throw new TimeoutException("cannot read " + ends.keySet() + " in " + alias);
      }
      return !ends.isEmpty();
    }
  }
}
