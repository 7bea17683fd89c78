<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- The jars that Streams and Connect need beside those of tests/interop/kafka.xml. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>t</groupId><artifactId>kafka-programs</artifactId><version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>kafka-streams</artifactId>
      <version>4.3.1</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>connect-file</artifactId>
      <version>4.3.1</version>
    </dependency>
    <!-- A tool starts half a second sooner with this logger than with log4j. -->
    <dependency>
      <groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
