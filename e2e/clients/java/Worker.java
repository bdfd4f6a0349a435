import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;

/** The subcommand "work" for the Java client and, with the mode "streams", for Kafka Streams. See e2e/doc.go. */
public class Worker {
  public static void main(String[] args) throws Exception {
    String bootstrap = args[1], topic = args[2], group = args[3], mode = args[4];
    if (mode.equals("streams")) {
      stream(bootstrap, topic, group);
      return;
    }
    boolean auto = args[5].equals("auto");
    Properties p = config(bootstrap, group, mode);
    p.put("enable.auto.commit", auto);
    p.put("isolation.level", System.getenv().getOrDefault("E2E_ISOLATION", "read_uncommitted"));
    p.put("auto.offset.reset", System.getenv().getOrDefault("E2E_RESET", "earliest"));
    KafkaConsumer<String, String> consumer = new KafkaConsumer<>(p);
    if (mode.equals("assign")) consumer.assign(List.of(new TopicPartition(topic, 0)));
    else consumer.subscribe(List.of(topic));
    while (true) {
      ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(500));
      for (TopicPartition tp : records.partitions()) {
        for (ConsumerRecord<String, String> r : records.records(tp)) {
          if (process(r.partition(), r.offset(), r.value())) continue;
          consumer.seek(tp, r.offset());
          break;
        }
      }
      if (auto || records.isEmpty()) continue;
      Thread.sleep(300);
      try {
        if (args[5].equals("polled")) consumer.commitSync(records.nextOffsets());
        else consumer.commitSync();
      } catch (RebalanceInProgressException | CommitFailedException e) {
        System.out.println("refused " + e);
      }
    }
  }

  static Properties config(String bootstrap, String group, String mode) {
    Properties p = Driver.member(bootstrap, group, mode);
    p.keySet().removeAll(List.of("session.timeout.ms", "heartbeat.interval.ms"));
    p.put("max.poll.records", "50");
    return p;
  }

  /** Returns false if the record must be retried. */
  static boolean process(int partition, long offset, String value) {
    long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    System.out.println("read " + now + " " + partition + " " + offset);
    if (value.equals("crash")) Runtime.getRuntime().halt(1);
    while (value.equals("hang")) LockSupport.park();
    if (!value.equals("instant")) LockSupport.parkNanos(10_000_000);
    return !value.equals("retry");
  }

  static void stream(String bootstrap, String topic, String group) {
    Properties p = new Properties();
    p.put("bootstrap.servers", bootstrap);
    p.put("application.id", group);
    p.put("state.dir", System.getenv("E2E_STATE_DIR"));
    p.put("group.protocol", "classic");
    p.put("commit.interval.ms", "1000");
    p.put("max.poll.records", "50");
    StreamsBuilder builder = new StreamsBuilder();
    builder.stream(topic, Consumed.with(Serdes.String(), Serdes.String()))
        .process(() -> new ContextualProcessor<String, String, Void, Void>() {
          public void process(Record<String, String> r) {
            context().recordMetadata().ifPresent(m -> Worker.process(m.partition(), m.offset(), r.value()));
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
