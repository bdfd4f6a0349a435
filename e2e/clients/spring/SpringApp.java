import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;

/** The subcommand "serve" for Spring for Apache Kafka. See e2e/doc.go. */
public class SpringApp {
  public static void main(String[] args) throws Exception {
    var consumers = new DefaultKafkaConsumerFactory<>(
        Map.of("bootstrap.servers", args[1], "group.id", args[3], "auto.offset.reset", "earliest"),
        new StringDeserializer(), new StringDeserializer());
    var properties = new ContainerProperties(args[2]);
    properties.setMessageListener((MessageListener<String, String>) r -> {
      System.out.println("read " + System.currentTimeMillis() * 1000 + " " + r.partition() + " " + r.offset());
      if (r.value().equals("backlog")) LockSupport.parkNanos(50_000_000);
    });
    new KafkaMessageListenerContainer<>(consumers, properties).start();
    System.in.read();
  }
}
