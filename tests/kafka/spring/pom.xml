<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Spring for Apache Kafka, with the Kafka client that it depends on. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>t</groupId><artifactId>spring-listener</artifactId><version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.springframework.kafka</groupId><artifactId>spring-kafka</artifactId>
      <version>4.2.0</version>
    </dependency>
  </dependencies>
</project>
