// A stream job that answers each reading of hall/celsius with four records. All keep the headers of
// the reading, unless they say otherwise. Arguments: the address of the broker, and a folder.

import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;

public class Thermostat extends ContextualProcessor<String, String, String, String> {
  @Override
  public void process(Record<String, String> reading) {
    var fan = reading.withKey("fan").withValue("on");
    fan.headers().remove("mqtt.topic").add("mqtt.topic", "hall/fan/set".getBytes());
    context().forward(fan);

    context().forward(reading.withKey("hall/fahrenheit").withValue("68"));

    var blind = reading.withKey("hall/blind/set").withValue("down");
    blind.headers().add("mqtt.topic", "hall/blind/set".getBytes());
    context().forward(blind);

    var light = reading.withKey("light").withValue("off");
    light.headers().remove("mqtt.client_id").add("mqtt.topic", "hall/light/set".getBytes());
    context().forward(light);
  }

  public static void main(String[] args) {
    Properties settings = new Properties();
    settings.put("application.id", "thermostat");
    settings.put("bootstrap.servers", args[0]);
    settings.put("state.dir", args[1]);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);

    StreamsBuilder builder = new StreamsBuilder();
    builder.<String, String>stream("mqtt")
        .filter((key, value) -> key.equals("hall/celsius"))
        .process(Thermostat::new)
        .to((key, value, context) -> key.startsWith("hall/") ? "mqtt" : "orders");
    new KafkaStreams(builder.build(), settings).start();
  }
}
