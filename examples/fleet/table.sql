-- The table that Kafka Connect fills, with one row for each record at central.

-- A payload that is not JSON, such as an empty one, must not stop the connector.
CREATE FUNCTION json_or_null(payload bytea) RETURNS jsonb IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
  RETURN convert_from(payload, 'UTF8')::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
  RETURN NULL;
END $$;

CREATE TABLE readings (
  site            text GENERATED ALWAYS AS (split_part(kafka_topic, '.', 1)) STORED,
  kind            text GENERATED ALWAYS AS (split_part(kafka_topic, '.', 2)) STORED,
  mqtt_topic      text,
  time            timestamptz GENERATED ALWAYS AS (to_timestamp(time_ms / 1000.0)) STORED,
  reading         jsonb GENERATED ALWAYS AS (json_or_null(payload)) STORED,
  payload         bytea,
  time_ms         bigint NOT NULL,
  kafka_topic     text,
  kafka_partition integer,
  kafka_offset    bigint,
  -- A record that the connector reads again replaces its own row. The offset alone does not
  -- identify a record, because it begins at 0 again in a new topic or a new Kafka.
  PRIMARY KEY (kafka_topic, kafka_partition, kafka_offset, mqtt_topic, time_ms)
);

GRANT SELECT, INSERT, UPDATE ON readings TO connect;
