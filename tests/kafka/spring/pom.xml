<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Spring for Apache Kafka, with the Kafka client that it depends on. -->
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>t</groupId><artifactId>jars</artifactId><version>1</version></parent>
  <artifactId>spring-listener</artifactId>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.springframework.kafka</groupId><artifactId>spring-kafka</artifactId>
      <version>4.2.1</version>
    </dependency>
  </dependencies>
</project>
