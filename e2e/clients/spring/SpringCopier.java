import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaAdmin;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.util.backoff.FixedBackOff;

/**
 * The driver for Spring for Apache Kafka: a transactional listener container that retries a failed batch once, and
 * then sends it to the dead-letter topic FROM-dlt. See e2e/doc.go for the line protocol.
 */
public class SpringCopier {
  public static void main(String[] args) throws Exception { // args[0] is "copy"
    String bootstrap = args[1], from = args[2], to = args[3], group = args[4], id = args[5], size = args[6];
    String deadLetters = from + "-dlt";
    new KafkaAdmin(Map.of("bootstrap.servers", bootstrap)).createOrModifyTopics(TopicBuilder.name(deadLetters).build());

    var producers = new DefaultKafkaProducerFactory<>(
        Map.of("bootstrap.servers", bootstrap), new StringSerializer(), new StringSerializer());
    producers.setTransactionIdPrefix(id + "-");
    var template = new KafkaTemplate<>(producers);
    var consumers = new DefaultKafkaConsumerFactory<>(
        Map.of("bootstrap.servers", bootstrap, "group.id", group, "group.protocol", "classic",
            "auto.offset.reset", "earliest", "isolation.level", "read_committed", "max.poll.records", size,
            "session.timeout.ms", "6000", "heartbeat.interval.ms", "500"),
        new StringDeserializer(), new StringDeserializer());

    AtomicInteger pending = new AtomicInteger();
    var transactions = new KafkaTransactionManager<>(producers);
    transactions.addListener(new TransactionExecutionListener() {
      @Override
      public void afterCommit(TransactionExecution transaction, Throwable failure) {
        int count = pending.getAndSet(0);
        System.out.println(failure == null ? "copied " + count : "aborted " + failure);
      }

      @Override
      public void afterRollback(TransactionExecution transaction, Throwable failure) {
        System.out.println("aborted a batch of " + pending.getAndSet(0));
      }
    });

    var properties = new ContainerProperties(from);
    properties.setKafkaAwareTransactionManager(transactions);
    properties.setBatchRecoverAfterRollback(true);
    properties.setPollTimeout(100);
    properties.setMessageListener((BatchMessageListener<String, String>) records -> {
      records.forEach(r -> template.send(to, r.key(), r.value()));
      pending.set(records.size());
    });
    var container = new KafkaMessageListenerContainer<>(consumers, properties);
    var recoverer = new DeadLetterPublishingRecoverer(template, (r, e) -> {
      System.out.println("fatal dead letter " + r.key() + ": " + e);
      return new TopicPartition(deadLetters, -1);
    });
    container.setAfterRollbackProcessor(
        new DefaultAfterRollbackProcessor<>(recoverer, new FixedBackOff(0, 1), template, true));

    container.start();
    System.in.read();
    container.stop();
    producers.destroy();
    System.out.println("left");
    System.exit(0);
  }
}
