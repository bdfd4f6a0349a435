import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.pekko.actor.ActorSystem;
import org.apache.pekko.kafka.CommitterSettings;
import org.apache.pekko.kafka.ConsumerMessage.Committable;
import org.apache.pekko.kafka.ConsumerMessage.CommittableMessage;
import org.apache.pekko.kafka.ConsumerSettings;
import org.apache.pekko.kafka.Subscriptions;
import org.apache.pekko.kafka.javadsl.Committer;
import org.apache.pekko.kafka.javadsl.Consumer;

/** The subcommand "serve" for Pekko Connectors Kafka. The program ends with its stream. See e2e/doc.go. */
public class PekkoApp {
  public static void main(String[] args) {
    ActorSystem system = ActorSystem.create("app");
    var settings = ConsumerSettings.create(system, new StringDeserializer(), new StringDeserializer())
        .withBootstrapServers(args[1]).withGroupId(args[3]).withProperty("auto.offset.reset", "earliest");
    Consumer.committableSource(settings, Subscriptions.topics(args[2]))
        .mapAsync(1, PekkoApp::process)
        .runWith(Committer.sink(CommitterSettings.create(system)), system)
        .whenComplete((done, failure) -> {
          System.err.println("the stream has ended: " + failure);
          System.exit(1);
        });
  }

  static CompletionStage<Committable> process(CommittableMessage<String, String> m) {
    var r = m.record();
    System.out.println("read " + System.currentTimeMillis() * 1000 + " " + r.partition() + " " + r.offset());
    long work = r.value().equals("backlog") ? 50 : 0;
    return CompletableFuture.supplyAsync(m::committableOffset, CompletableFuture.delayedExecutor(work, TimeUnit.MILLISECONDS));
  }
}
