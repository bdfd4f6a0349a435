import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.errors.*;

/** Copies a topic in transactions with the API from before Kafka 2.5, which commits offsets without a member id. */
public class Copier {
  public static void main(String[] args) throws Exception {
    String bootstrap = args[1], from = args[2], to = args[3], group = args[4], id = args[5], size = args[6]; // args[0] is "copy"
    Map<String, Object> consumerConfig = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "group.id", group, "enable.auto.commit", "false",
        "auto.offset.reset", "earliest", "isolation.level", "read_committed", "max.poll.records", size, "heartbeat.interval.ms", "500"));
    Map<String, Object> producerConfig = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "transactional.id", id));
    for (String what : List.of("key", "value")) {
      consumerConfig.put(what + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
      producerConfig.put(what + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
    }
    KafkaProducer<String, String> producer = new KafkaProducer<>(producerConfig);
    KafkaConsumer<String, String> consumer = new KafkaConsumer<>(consumerConfig);
    producer.initTransactions();
    consumer.subscribe(List.of(from));
    while (System.in.available() == 0) {
      ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
      if (records.isEmpty()) continue;
      try {
        producer.beginTransaction();
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (ConsumerRecord<String, String> r : records) {
          producer.send(new ProducerRecord<>(to, r.key(), r.value()));
          offsets.put(new TopicPartition(r.topic(), r.partition()), new OffsetAndMetadata(r.offset() + 1));
        }
        producer.sendOffsetsToTransaction(offsets, group);
        producer.commitTransaction();
        System.out.println("copied " + records.count());
      } catch (ProducerFencedException | OutOfOrderSequenceException | AuthorizationException e) { // fatal, according to KafkaProducer's Javadoc
        System.out.println("fatal " + e);
        System.exit(1);
      }
    }
    consumer.close();
    producer.close();
    System.out.println("left");
  }
}
