<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- The jars that Streams, Connect and MirrorMaker need beside those of tests/interop/kafka.xml. -->
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>t</groupId><artifactId>jars</artifactId><version>1</version></parent>
  <artifactId>kafka-programs</artifactId>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>kafka-streams</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>connect-file</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>connect-mirror</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>connect-mirror-client</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <!-- A tool starts half a second sooner with this logger than with log4j. -->
    <dependency>
      <groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId>
      <version>${slf4j.version}</version>
    </dependency>
  </dependencies>
</project>
