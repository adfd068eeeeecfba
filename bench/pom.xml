<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of Cassandra, a peer of the cluster benchmarks. The first benchmark that needs them runs Maven. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>everwrite</groupId>
  <artifactId>everwrite-bench</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.cassandra</groupId>
      <artifactId>cassandra-all</artifactId>
      <version>5.0.9</version>
    </dependency>
  </dependencies>
</project>
