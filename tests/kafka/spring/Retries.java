import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.*;
import org.springframework.kafka.annotation.*;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.*;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** Reads the topic mqtt with retry topics, and fails on ON. Each argument is a KEY=VALUE. */
@Configuration
@EnableKafka
public class Retries {
  static final Map<String, Object> SETTINGS = new HashMap<>();

  public static void main(String[] arguments) {
    SETTINGS.put("auto.offset.reset", "earliest");
    for (String argument : arguments) {
      String[] pair = argument.split("=", 2);
      SETTINGS.put(pair[0], pair[1]);
    }
    new AnnotationConfigApplicationContext(Retries.class, Listener.class);
  }

  @Bean
  KafkaTemplate<String, String> kafkaTemplate() {
    var text = new StringSerializer();
    return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(SETTINGS, text, text));
  }

  @Bean
  ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
    var text = new StringDeserializer();
    var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
    factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(SETTINGS, text, text));
    return factory;
  }

  @Bean
  ThreadPoolTaskScheduler scheduler() {
    return new ThreadPoolTaskScheduler();
  }

  public static class Listener {
    @RetryableTopic(kafkaTemplate = "kafkaTemplate")
    @KafkaListener(topics = "mqtt", groupId = "audit")
    public void read(String value) {
      if (value.equals("ON")) {
        throw new IllegalStateException("cannot process ON");
      }
    }

    @DltHandler
    public void giveUp(String value) {
      System.out.println("dead letter " + value);
    }
  }
}
