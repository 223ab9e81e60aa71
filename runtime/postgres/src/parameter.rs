//! Statement parameters with explicit SQL types, so that a statement needs one round trip and no named prepared
//! statement.

use tokio_postgres::types::{ToSql, Type};

/// A value that can be the parameter of a statement.
pub(crate) trait Parameter: Sync {
    /// Returns the value and its SQL type.
    fn typed(&self) -> (&(dyn ToSql + Sync), Type);
}

macro_rules! parameters {
    ($($rust:ty => $one:ident, $array:ident;)*) => {$(
        parameters!(@one $rust, $one);
        parameters!(@one Option<$rust>, $one);
        parameters!(@one Vec<$rust>, $array);
        parameters!(@one Vec<Option<$rust>>, $array);
    )*};
    (@one $rust:ty, $sql:ident) => {
        impl Parameter for $rust {
            fn typed(&self) -> (&(dyn ToSql + Sync), Type) {
                (self, Type::$sql)
            }
        }
    };
}

parameters! {
    bool => BOOL, BOOL_ARRAY;
    i32 => INT4, INT4_ARRAY;
    i64 => INT8, INT8_ARRAY;
    String => TEXT, TEXT_ARRAY;
    &str => TEXT, TEXT_ARRAY;
    Vec<u8> => BYTEA, BYTEA_ARRAY;
    &[u8] => BYTEA, BYTEA_ARRAY;
}
