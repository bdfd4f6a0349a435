import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;

/**
 * The subcommand "serve" for a plain loop. See e2e/doc.go. With the mode "auto" or "cooperative" it commits
 * automatically, and with "streams" it is Kafka Streams.
 */
public class Serve {
  public static void main(String[] args) {
    if (args[4].equals("streams")) stream(args[1], args[2], args[3]);
    else loop(args[1], args[2], args[3], args[4]);
  }

  /** Prints a record, and takes the time that its value asks for. */
  static void process(int partition, long offset, String value) {
    System.out.println("read " + System.currentTimeMillis() * 1000 + " " + partition + " " + offset);
    if (value.equals("backlog")) LockSupport.parkNanos(50_000_000);
    if (value.equals("quick")) LockSupport.parkNanos(10_000_000);
  }

  /** Like most such loops, this one ends at a commit that fails. */
  static void loop(String bootstrap, String topic, String group, String mode) {
    boolean auto = !mode.isEmpty();
    var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap, "group.id", group,
        "auto.offset.reset", "earliest", "enable.auto.commit", auto));
    if (mode.equals("cooperative")) config.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
    try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(topic));
      while (true) {
        var records = consumer.poll(Duration.ofMillis(500));
        records.forEach(r -> process(r.partition(), r.offset(), r.value()));
        if (!auto && !records.isEmpty()) consumer.commitSync();
      }
    }
  }

  static void stream(String bootstrap, String topic, String group) {
    Properties p = new Properties();
    p.put("bootstrap.servers", bootstrap);
    p.put("application.id", group);
    p.put("state.dir", System.getenv("E2E_STATE_DIR"));
    StreamsBuilder builder = new StreamsBuilder();
    builder.stream(topic, Consumed.with(Serdes.String(), Serdes.String()))
        .process(() -> new ContextualProcessor<String, String, Void, Void>() {
          public void process(Record<String, String> r) {
            context().recordMetadata().ifPresent(m -> Serve.process(m.partition(), m.offset(), r.value()));
          }
        });
    KafkaStreams streams = new KafkaStreams(builder.build(), p);
    streams.setUncaughtExceptionHandler(e -> {
      e.printStackTrace();
      Runtime.getRuntime().halt(1);
      return null;
    });
    streams.start();
  }
}
