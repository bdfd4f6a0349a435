import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A chat client: it sends each line you type and prints other users' messages. */
public class Chat {
  static final String ROOM = "chat-room";
  static final ObjectMapper JSON = new ObjectMapper();

  static volatile boolean leaving;

  public static void main(String[] args) throws Exception {
    if (args.length != 1) {
      System.err.println("usage: java -cp 'target/dependency/*' Chat.java NAME");
      System.exit(1);
    }
    System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
    String user = args[0];
    String server = System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:19092");

    try (Admin admin = Admin.create(Map.of("bootstrap.servers", server))) {
      admin.createTopics(List.of(new NewTopic(ROOM, Optional.of(1), Optional.empty()))).all().get();
    } catch (ExecutionException e) {
      if (!(e.getCause() instanceof TopicExistsException)) throw e;
    }

    Map<String, Object> config = Map.of(
        "bootstrap.servers", server,
        "group.id", "chat-" + user, // one group per user, so each has their own offset
        "auto.offset.reset", "earliest",
        "enable.auto.commit", "false",
        "session.timeout.ms", "6000");

    System.out.println("You are in the room, " + user + ". Type a line to send it, or Ctrl-D to quit.");
    Thread talker = new Thread(() -> talk(user, server));
    talker.setDaemon(true);
    talker.start();

    Thread listener = Thread.currentThread();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> { // Ctrl-C
      leaving = true;
      try { listener.join(); } catch (InterruptedException e) { /* exit immediately */ }
    }));

    try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(ROOM));
      while (!leaving) {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
        for (ConsumerRecord<String, String> record : records) show(record.value(), user);
        if (!records.isEmpty()) consumer.commitSync();
      }
    }
  }

  static void talk(String user, String server) {
    Map<String, Object> config = Map.of("bootstrap.servers", server);
    try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      var lines = new BufferedReader(new InputStreamReader(System.in));
      for (String line; (line = lines.readLine()) != null; ) {
        String message = JSON.writeValueAsString(Map.of("user", user, "message", line));
        producer.send(new ProducerRecord<>(ROOM, message)).get();
      }
    } catch (Exception e) {
      e.printStackTrace();
    }
    leaving = true;
  }

  static void show(String value, String user) {
    try {
      JsonNode message = JSON.readTree(value);
      String from = message.path("user").asText();
      if (!from.isEmpty() && !from.equals(user)) System.out.println(from + ": " + message.path("message").asText());
    } catch (JsonProcessingException e) {
      // ignore records in other formats
    }
  }
}
