//! Turns validated values into the structs of settings.
//!
//! TOML's own deserializer offers each struct an array, a table and a date, so the code that reads
//! the struct is compiled three times. This one offers a struct only a table.

use serde::de::value::{MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{
    DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Unexpected, Visitor,
};
use toml::de::Error;
use toml::{Table, Value};

/// Reads a table whose values `check` has accepted.
pub(super) fn from_table<T: DeserializeOwned>(table: Table) -> Result<T, Error> {
    T::deserialize(Source(Value::Table(table)))
}

struct Source(Value);

type Entries = Box<dyn Iterator<Item = (String, Source)>>;
type Items = Box<dyn Iterator<Item = Source>>;

fn entries(table: Table) -> MapDeserializer<'static, Entries, Error> {
    MapDeserializer::new(Box::new(
        table.into_iter().map(|(key, it)| (key, Source(it))),
    ))
}

fn items(list: Vec<Value>) -> SeqDeserializer<Items, Error> {
    SeqDeserializer::new(Box::new(list.into_iter().map(Source)))
}

fn mismatch(value: &Value, expected: &dyn serde::de::Expected) -> Error {
    Error::invalid_type(Unexpected::Other(value.type_str()), expected)
}

impl IntoDeserializer<'static, Error> for Source {
    type Deserializer = Source;

    fn into_deserializer(self) -> Source {
        self
    }
}

impl Deserializer<'static> for Source {
    type Error = Error;

    fn deserialize_any<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Boolean(flag) => visitor.visit_bool(flag),
            Value::Integer(number) => visitor.visit_i64(number),
            Value::Float(number) => visitor.visit_f64(number),
            Value::String(text) => visitor.visit_string(text),
            Value::Array(list) => visitor.visit_seq(items(list)),
            Value::Table(table) => visitor.visit_map(entries(table)),
            date @ Value::Datetime(_) => Err(mismatch(&date, &visitor)),
        }
    }

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Table(table) => visitor.visit_map(entries(table)),
            other => Err(mismatch(&other, &visitor)),
        }
    }

    fn deserialize_seq<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(list) => visitor.visit_seq(items(list)),
            other => Err(mismatch(&other, &visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'static>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::String(name) => visitor.visit_enum(StrDeserializer::new(&name)),
            other => Err(mismatch(&other, &visitor)),
        }
    }

    fn deserialize_option<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'static>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'static>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        tuple tuple_struct map identifier ignored_any
    }
}
