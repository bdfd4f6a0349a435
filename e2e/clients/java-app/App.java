import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The subcommand "app" for the Java client. See e2e/doc.go. */
public class App {
  public static void main(String[] args) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler((thread, e) -> fail(e));
    String source = args[2], target = args[3], kind = args[5], id = args[6];
    Properties p = new Properties();
    p.put("bootstrap.servers", args[1]);
    p.put("group.id", args[4]);
    p.put("enable.auto.commit", "false");
    p.put("group.protocol", kind.endsWith("848") ? "consumer" : "classic");
    String session = System.getenv("E2E_SESSION_MS");
    if (session != null) p.put("session.timeout.ms", session);
    switch (kind) {
      case "cooperative" -> p.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
      case "static", "static848" -> p.put("group.instance.id", id);
      case "transactional" -> p.put("transactional.id", id);
    }
    var commands = new ConcurrentLinkedQueue<String>();
    new Thread(() -> new Scanner(System.in).forEachRemaining(commands::add)).start();
    var producer = new KafkaProducer<>(p, new StringSerializer(), new StringSerializer());
    var consumer = new KafkaConsumer<>(p, new StringDeserializer(), new StringDeserializer());
    boolean transactional = kind.equals("transactional");
    if (transactional) producer.initTransactions();
    if (kind.equals("assign")) {
      consumer.assign(Arrays.stream(args).skip(7).map(i -> new TopicPartition(source, Integer.parseInt(i))).toList());
    } else {
      consumer.subscribe(List.of(source));
    }
    boolean slow = false;
    for (String command; !"leave".equals(command = commands.poll()); ) {
      if ("slow".equals(command) || "fast".equals(command)) slow = command.equals("slow");
      else if (command != null) Thread.sleep(1000 * Long.parseLong(command));
      ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(500));
      if (records.isEmpty()) continue;
      if (transactional) producer.beginTransaction();
      for (ConsumerRecord<String, String> r : records) {
        System.out.println("read " + 1000 * System.currentTimeMillis() + " " + r.partition() + " " + r.offset());
        producer.send(new ProducerRecord<>(target, r.partition() + " " + r.offset()), (sent, e) -> {
          if (e != null && !transactional) fail(e);
        });
      }
      producer.flush();
      if (slow) Thread.sleep(40_000);
      if (transactional) endTransaction(producer, consumer, records);
      else commit(consumer);
    }
    consumer.close();
    System.exit(0);
  }

  static void commit(KafkaConsumer<String, String> consumer) {
    try {
      consumer.commitSync();
    } catch (RebalanceInProgressException | CommitFailedException e) {
      System.out.println("refused " + e);
    }
  }

  static void endTransaction(
      KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer, ConsumerRecords<String, String> records) {
    try {
      producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
      producer.commitTransaction();
    } catch (KafkaException e) {
      System.out.println("refused " + e);
      producer.abortTransaction(); // throws if the error was fatal
      for (TopicPartition tp : records.partitions()) consumer.seek(tp, records.records(tp).get(0).offset());
    }
  }

  static void fail(Throwable e) {
    System.out.println("fatal " + e);
    Runtime.getRuntime().halt(1);
  }
}
