<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Resolves the jars of an older Java client: -Dkafka.version. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>floe</groupId>
  <artifactId>older-clients</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-clients</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>2.23.0</version>
    </dependency>
  </dependencies>
</project>
