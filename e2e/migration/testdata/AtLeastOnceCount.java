import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * A Kafka Streams application without transactions. It counts equal values and writes each new count to another topic.
 * Usage: java AtLeastOnceCount.java BOOTSTRAP FROM TO APPLICATION STATE_DIR
 * It exits with status 0 after a line on stdin, and with status 1 if its stream thread dies.
 */
public class AtLeastOnceCount {
  public static void main(String[] args) throws Exception {
    Properties p = new Properties();
    p.put("bootstrap.servers", args[0]);
    p.put("application.id", args[3]);
    p.put("state.dir", args[4]);
    p.put("group.protocol", "classic");
    p.put("default.key.serde", Serdes.StringSerde.class.getName());
    p.put("default.value.serde", Serdes.StringSerde.class.getName());
    p.put("commit.interval.ms", "200");
    p.put("session.timeout.ms", "6000");
    p.put("heartbeat.interval.ms", "500");

    StreamsBuilder builder = new StreamsBuilder();
    builder.<String, String>stream(args[1])
        .groupBy((key, value) -> value)
        .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("counts")).withValueSerde(Serdes.Long()))
        .toStream()
        .mapValues(String::valueOf)
        .to(args[2]);

    KafkaStreams streams = new KafkaStreams(builder.build(), p);
    streams.setStateListener((now, before) -> System.out.println("state " + now));
    streams.setUncaughtExceptionHandler(e -> {
      e.printStackTrace();
      Runtime.getRuntime().halt(1);
      return null;
    });
    streams.start();
    System.in.read();
    streams.close(Duration.ofSeconds(20));
    System.exit(0);
  }
}
