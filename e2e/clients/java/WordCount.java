import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * A Kafka Streams application that counts words exactly once and writes each new count to another topic.
 * Usage: WordCount BOOTSTRAP FROM TO APPLICATION PROTOCOL STATE_DIR, where PROTOCOL is classic or streams (KIP-1071).
 * It prints its state changes, and exits after a line on stdin.
 */
public class WordCount {
  public static void main(String[] args) throws Exception {
    Properties p = new Properties();
    p.put("bootstrap.servers", args[0]);
    p.put("application.id", args[3]);
    p.put("group.protocol", args[4]);
    p.put("state.dir", args[5]);
    p.put("processing.guarantee", "exactly_once_v2");
    p.put("default.key.serde", Serdes.StringSerde.class.getName());
    p.put("default.value.serde", Serdes.StringSerde.class.getName());
    p.put("statestore.cache.max.bytes", "0"); // write every count, not only the latest
    p.put("auto.offset.reset", "earliest");
    p.put("metadata.max.age.ms", "5000");
    if (args[4].equals("classic")) { // with the streams protocol the coordinator sets these
      p.put("session.timeout.ms", "6000");
      p.put("heartbeat.interval.ms", "500");
    }

    StreamsBuilder builder = new StreamsBuilder();
    builder.<String, String>stream(args[1])
        .flatMapValues(line -> List.of(line.split(" ")))
        .groupBy((key, word) -> word, Grouped.as("words"))
        .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("counts")).withValueSerde(Serdes.Long()))
        .toStream()
        .mapValues(String::valueOf)
        .to(args[2]);

    KafkaStreams streams = new KafkaStreams(builder.build(), p);
    CountDownLatch failed = new CountDownLatch(1);
    streams.setStateListener((now, before) -> Driver.say("state " + now));
    streams.setUncaughtExceptionHandler(e -> {
      Driver.say("fatal " + e);
      e.printStackTrace();
      failed.countDown();
      return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
    });
    Thread stdin = new Thread(() -> {
      try { System.in.read(); } catch (Exception e) { /* leave anyway */ }
      streams.close(Duration.ofSeconds(20));
      Driver.say("left");
      System.exit(0);
    });
    streams.start();
    stdin.start();
    failed.await();
    System.exit(1);
  }
}
