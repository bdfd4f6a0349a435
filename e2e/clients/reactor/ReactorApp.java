import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import reactor.core.publisher.Mono;
import reactor.kafka.receiver.KafkaReceiver;
import reactor.kafka.receiver.ReceiverOptions;
import reactor.kafka.receiver.ReceiverRecord;

/** The subcommand "serve" for Reactor Kafka. The program ends with its Flux. See e2e/doc.go. */
public class ReactorApp {
  public static void main(String[] args) {
    Map<String, Object> config = Map.of("bootstrap.servers", args[1], "group.id", args[3],
        "auto.offset.reset", "earliest",
        "key.deserializer", StringDeserializer.class, "value.deserializer", StringDeserializer.class);
    var options = ReceiverOptions.<String, String>create(config).subscription(List.of(args[2]));
    try {
      KafkaReceiver.create(options).receive().concatMap(ReactorApp::process).blockLast();
    } catch (RuntimeException e) {
      e.printStackTrace();
    }
    System.exit(1);
  }

  static Mono<Void> process(ReceiverRecord<String, String> r) {
    System.out.println("read " + System.currentTimeMillis() * 1000 + " " + r.partition() + " " + r.offset());
    Duration work = Duration.ofMillis(r.value().equals("backlog") ? 50 : 0);
    return Mono.delay(work).doOnNext(done -> r.receiverOffset().acknowledge()).then();
  }
}
