import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;

/** The subcommand "work" for Spring for Apache Kafka, whose container commits after each batch. See e2e/doc.go. */
public class SpringWorker {
  public static void main(String[] args) throws Exception {
    var consumers = new DefaultKafkaConsumerFactory<>(
        Map.of("bootstrap.servers", args[1], "group.id", args[3], "group.protocol", "classic",
            "auto.offset.reset", "earliest", "max.poll.records", "50"),
        new StringDeserializer(), new StringDeserializer());
    var properties = new ContainerProperties(args[2]);
    properties.setMessageListener((MessageListener<String, String>) r -> {
      long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
      System.out.println("read " + now + " " + r.partition() + " " + r.offset());
      LockSupport.parkNanos(10_000_000);
    });
    new KafkaMessageListenerContainer<>(consumers, properties).start();
    System.in.read();
  }
}
