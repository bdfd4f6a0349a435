import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.errors.OutOfOrderSequenceException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.internals.Exit;

/** The driver for the Java client. See e2e/doc.go for the line protocol. */
public class Driver {
  static synchronized void say(String line) {
    System.out.println(line);
    System.out.flush();
  }

  public static void main(String[] args) throws Exception {
    switch (args[0]) {
      case "produce": produce(args[1], args[2], Integer.parseInt(args[3]), Integer.parseInt(args[4])); break;
      case "consume": consume(args[1], args[2], args[3], args[4]); break;
      case "transact": transact(args[1], args[2], args[3]); break;
      case "copy": copy(args[1], args[2], args[3], args[4], args[5], args[6], args.length > 7 ? args[7] : "eager"); break;
      case "share": share(args[1], args[2], args[3]); break;
      case "tools": for (String line : Arrays.copyOfRange(args, 1, args.length)) tool(line.split(" ")); break;
      default: throw new IllegalArgumentException(args[0]);
    }
  }

  static Properties client(String bootstrap) {
    Properties p = new Properties();
    p.put("bootstrap.servers", bootstrap);
    p.put("key.serializer", StringSerializer.class.getName());
    p.put("value.serializer", StringSerializer.class.getName());
    p.put("key.deserializer", StringDeserializer.class.getName());
    p.put("value.deserializer", StringDeserializer.class.getName());
    p.put("metadata.max.age.ms", "5000");
    if (System.getenv("E2E_CLIENT_ID") != null) p.put("client.id", System.getenv("E2E_CLIENT_ID"));
    return p;
  }

  /** Returns a flag that is set when stdin has input or is closed. */
  static AtomicBoolean leaveRequested() {
    AtomicBoolean leave = new AtomicBoolean();
    Thread stdin = new Thread(() -> {
      try { System.in.read(); } catch (Exception e) { /* leave anyway */ }
      leave.set(true);
    });
    stdin.setDaemon(true);
    stdin.start();
    return leave;
  }

  static void produce(String bootstrap, String topic, int from, int to) throws Exception {
    try (KafkaProducer<String, String> producer = new KafkaProducer<>(client(bootstrap))) {
      for (int i = from; i < to; i++) producer.send(new ProducerRecord<>(topic, "k" + i, "v" + i));
      producer.flush();
    }
    say("produced " + (to - from));
  }

  static Properties member(String bootstrap, String group, String consumerMode) {
    Properties p = client(bootstrap);
    p.put("group.id", group);
    p.put("enable.auto.commit", "false");
    p.put("auto.offset.reset", "earliest");
    if (consumerMode.startsWith("kip848")) {
      p.put("group.protocol", "consumer"); // the coordinator sets the timeouts and the assignor
    } else {
      p.put("group.protocol", "classic");
      p.put("session.timeout.ms", System.getenv().getOrDefault("E2E_SESSION_MS", "6000"));
      p.put("heartbeat.interval.ms", "500");
      p.put("partition.assignment.strategy", consumerMode.equals("cooperative")
          ? "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"
          : "org.apache.kafka.clients.consumer.RangeAssignor");
    }
    if (consumerMode.contains(":")) p.put("group.instance.id", consumerMode.split(":")[1]);
    return p;
  }

  static void consume(String bootstrap, String topic, String group, String consumerMode) throws Exception {
    AtomicBoolean leave = leaveRequested();
    try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(member(bootstrap, group, consumerMode))) {
      ConsumerRebalanceListener listener = new ConsumerRebalanceListener() {
        // Cooperative members get only the added partitions, so print the whole assignment.
        public void onPartitionsAssigned(Collection<TopicPartition> ps) { printChanges("gains", ps); printAssignment(consumer); }
        public void onPartitionsRevoked(Collection<TopicPartition> ps) { printChanges("loses", ps); }
      };
      if (topic.startsWith("^")) consumer.subscribe(new SubscriptionPattern(topic.substring(1)), listener);
      else consumer.subscribe(List.of(topic), listener);
      boolean uncommitted = false;
      while (!leave.get()) {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
        for (ConsumerRecord<String, String> r : records) say("got " + r.partition() + " " + r.offset() + " " + r.key());
        uncommitted |= !records.isEmpty();
        if (!uncommitted) continue;
        try {
          consumer.commitSync();
        } catch (RebalanceInProgressException e) {
          // When no broker is reachable, the client drops its metadata (KIP-899). It rejoins if it then finds
          // the coordinator before its topics. The next poll completes that rebalance.
          continue;
        } catch (CommitFailedException e) {
          if (!consumerMode.startsWith("kip848")) throw e;
          say("refused " + e); // fenced: other members already own its partitions
          uncommitted = false;
          continue;
        }
        uncommitted = false;
        say("committed");
      }
    }
    say("left");
    System.exit(0);
  }

  static void printChanges(String what, Collection<TopicPartition> ps) {
    for (TopicPartition tp : ps) say(what + " " + ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()) + " " + tp.topic() + "/" + tp.partition());
  }

  static void printAssignment(KafkaConsumer<String, String> consumer) {
    say(("assigned " + consumer.assignment().stream().map(tp -> "" + tp.partition()).sorted().collect(Collectors.joining(","))).trim());
  }

  /** Runs transactions without offsets, and then the group's first one with offsets, which should fail. */
  static void transact(String bootstrap, String topic, String group) throws Exception {
    Properties p = client(bootstrap);
    p.put("transactional.id", "java-" + topic);
    p.put("enable.idempotence", "true");
    try (KafkaProducer<String, String> producer = new KafkaProducer<>(p)) {
      producer.initTransactions();
      for (String end : List.of("commit", "abort")) {
        producer.beginTransaction();
        for (int i = 0; i < 10; i++) producer.send(new ProducerRecord<>(topic, end + i, end));
        producer.flush();
        if (end.equals("commit")) producer.commitTransaction(); else producer.abortTransaction();
        say(end + " ended");
      }
      p.put("group.id", group);
      p.put("group.protocol", "classic");
      p.put("auto.offset.reset", "earliest");
      p.put("isolation.level", "read_committed");
      try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(p)) {
        consumer.subscribe(List.of(topic));
        int n = 0;
        while (n < 10) for (ConsumerRecord<String, String> r : consumer.poll(Duration.ofMillis(100))) { n++; say("got " + r.partition() + " " + r.offset() + " " + r.key()); }
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, "lost", "lost"));
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        offsets.put(new TopicPartition(topic, 0), new OffsetAndMetadata(1));
        try {
          producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
          producer.commitTransaction();
          say("offsets accepted");
        } catch (KafkaException e) {
          say("offsets " + e.getClass().getSimpleName() + ": " + e.getMessage());
        }
        try {
          producer.abortTransaction();
          say("still usable");
        } catch (KafkaException e) {
          say("fatal " + e.getClass().getSimpleName());
        }
      }
    }
  }

  /** Follows Kafka's ExactlyOnceMessageProcessor example. KafkaProducer's Javadoc lists the fatal errors. */
  static void copy(String bootstrap, String from, String to, String group, String id, String size, String consumerMode) {
    Properties p = member(bootstrap, group, consumerMode);
    p.put("isolation.level", "read_committed");
    p.put("max.poll.records", size);
    Properties transactional = client(bootstrap);
    transactional.put("transactional.id", id);
    AtomicBoolean leave = leaveRequested();
    try (KafkaProducer<String, String> producer = new KafkaProducer<>(transactional); KafkaConsumer<String, String> consumer = new KafkaConsumer<>(p)) {
      producer.initTransactions();
      consumer.subscribe(List.of(from));
      while (!leave.get()) {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
        if (records.isEmpty()) continue;
        try {
          producer.beginTransaction();
          for (ConsumerRecord<String, String> r : records) producer.send(new ProducerRecord<>(to, r.key(), r.value()));
          Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
          // Not assignment(): with KIP-848, position() blocks on a partition that was revoked before it had one.
          for (TopicPartition tp : records.partitions()) offsets.put(tp, new OffsetAndMetadata(consumer.position(tp)));
          producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
          producer.commitTransaction();
          say("copied " + records.count());
        } catch (ProducerFencedException | OutOfOrderSequenceException | AuthorizationException e) {
          throw e;
        } catch (KafkaException e) {
          producer.abortTransaction();
          say("aborted " + e);
          Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(consumer.assignment());
          for (TopicPartition tp : consumer.assignment()) {
            if (committed.get(tp) != null) consumer.seek(tp, committed.get(tp)); else consumer.seekToBeginning(List.of(tp));
          }
        }
      }
    } catch (KafkaException e) {
      say("fatal " + e);
      System.exit(1);
    }
    say("left");
    System.exit(0);
  }

  /** Runs one of Kafka's tools in this JVM, so that several tools cost only one startup. */
  static void tool(String[] words) throws Exception {
    Exit.setExitProcedure((status, message) -> { if (status != 0) throw new IllegalStateException("exit status " + status); });
    say(String.join(" ", words));
    Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) Arrays.copyOfRange(words, 1, words.length));
  }

  /** Runs a share group member that acknowledges each record explicitly. */
  static void share(String bootstrap, String topic, String group) {
    Properties p = client(bootstrap);
    p.put("group.id", group);
    p.put("share.acknowledgement.mode", "explicit");
    AtomicBoolean leave = leaveRequested();
    try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(p)) {
      consumer.subscribe(List.of(topic));
      while (!leave.get()) {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
        for (ConsumerRecord<String, String> r : records) consumer.acknowledge(r, AcknowledgeType.ACCEPT);
        Map<Integer, KafkaException> failed = new HashMap<>();
        consumer.commitSync().forEach((tp, error) -> error.ifPresent(e -> failed.put(tp.partition(), e)));
        failed.forEach((partition, e) -> say("failed " + partition + " " + e)); // these records are redelivered
        for (ConsumerRecord<String, String> r : records) {
          if (!failed.containsKey(r.partition())) say("acknowledged " + r.partition() + " " + r.offset() + " " + r.key());
        }
      }
    }
    say("left");
    System.exit(0);
  }
}
