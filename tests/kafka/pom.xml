<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- The parent of the POMs that fetch jars. Its phase `validate` refuses an older Java or Maven. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>t</groupId><artifactId>jars</artifactId><version>1</version>
  <packaging>pom</packaging>
  <properties>
    <kafka.version>4.4.0</kafka.version>
    <slf4j.version>2.0.20</slf4j.version>
  </properties>
  <dependencyManagement>
    <dependencies>
      <!-- Kafka asks for version 1 of this interface, which would not find the loggers. -->
      <dependency>
        <groupId>org.slf4j</groupId><artifactId>slf4j-api</artifactId>
        <version>${slf4j.version}</version>
      </dependency>
    </dependencies>
  </dependencyManagement>
  <build>
    <plugins>
      <plugin><artifactId>maven-dependency-plugin</artifactId><version>3.11.0</version></plugin>
      <plugin>
        <artifactId>maven-enforcer-plugin</artifactId><version>3.8.0</version>
        <executions><execution><goals><goal>enforce</goal></goals></execution></executions>
        <configuration>
          <rules>
            <requireJavaVersion><version>25</version></requireJavaVersion>
            <requireMavenVersion><version>3.10</version></requireMavenVersion>
          </rules>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
