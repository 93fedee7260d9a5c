<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Only resolves the jars of the broker and of ZooKeeper. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>floe</groupId>
  <artifactId>mirrored-kafka</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <properties>
    <kafka.version>2.8.2</kafka.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <!-- This matches the version of slf4j-api that Kafka uses. -->
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
