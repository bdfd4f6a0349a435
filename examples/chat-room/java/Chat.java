// A chat client: it sends each line you type and prints other users' messages.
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
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

final String ROOM = "chat-room";
final ObjectMapper JSON = new ObjectMapper();

volatile boolean leaving;

void main(String[] args) throws Exception {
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

  IO.println("You are in the room, " + user + ". Type a line to send it, or Ctrl-D to quit.");
  Thread talker = new Thread(() -> talk(user, server));
  talker.setDaemon(true);
  talker.start();

  Thread listener = Thread.currentThread();
  Runtime.getRuntime().addShutdownHook(new Thread(() -> { // Ctrl-C
    leaving = true;
    try { listener.join(); } catch (InterruptedException _) { /* exit immediately */ }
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

void talk(String user, String server) {
  Map<String, Object> config = Map.of("bootstrap.servers", server);
  try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
    for (String line; (line = IO.readln()) != null; ) {
      String message = JSON.writeValueAsString(Map.of("user", user, "message", line));
      producer.send(new ProducerRecord<>(ROOM, message)).get();
    }
  } catch (Exception e) {
    e.printStackTrace();
  }
  leaving = true;
}

void show(String value, String user) {
  try {
    JsonNode message = JSON.readTree(value);
    String from = message.path("user").asString("");
    if (!from.isEmpty() && !from.equals(user)) IO.println(from + ": " + message.path("message").asString(""));
  } catch (JacksonException _) {
    // ignore records in other formats
  }
}
