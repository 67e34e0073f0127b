//! Macros that implement [`Codec`](crate::Codec) from a list of fields or variants.

/// Implements `encode` and `decode` for a type that supports both formats.
#[doc(hidden)]
#[macro_export]
macro_rules! wire_by_default {
    () => {
        fn encode(&self, out: &mut bytes::BytesMut) {
            self.encode_as($crate::Format::Wire, out);
        }
        fn decode(input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
            Self::decode_as($crate::Format::Wire, input)
        }
    };
}

/// Implements [`Codec`](crate::Codec) for structs. The fields are encoded in the given order, after
/// an optional version byte.
#[doc(hidden)]
#[macro_export]
macro_rules! codec_struct {
    ($($name:ident $(after $version:path)? { $($field:tt),* $(,)? })*) => {$(
        impl $crate::Codec for $name {
            $crate::wire_by_default!();
            fn encode_as(&self, format: $crate::Format, out: &mut bytes::BytesMut) {
                $($crate::Codec::encode(&$version, out);)?
                $($crate::Codec::encode_as(&self.$field, format, out);)*
            }
            fn decode_as(format: $crate::Format, input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                $(match <u8 as $crate::Codec>::decode(input)? {
                    version if version == $version => {}
                    other => return Err($crate::DecodeError::Unknown("message version", other.into())),
                })?
                Ok(Self { $($field: $crate::Codec::decode_as(format, input)?),* })
            }
        }
    )*};
}

/// Implements [`Codec`](crate::Codec) for enums, as a tag byte followed by the variant's fields.
/// The string after `as` names the type in error messages.
#[doc(hidden)]
#[macro_export]
macro_rules! codec_enum {
    ($($name:ident $(<$($of:ident),*>)? as $what:literal {
        $($variant:ident $(($($held:ident),*))? $({ $($field:ident),* })? = $tag:literal),* $(,)?
    })*) => {$(
        #[allow(unused_variables, reason = "unit variants do not use the format")]
        impl $(<$($of: $crate::Codec),*>)? $crate::Codec for $name $(<$($of),*>)? {
            $crate::wire_by_default!();
            fn encode_as(&self, format: $crate::Format, out: &mut bytes::BytesMut) {
                match self {$(
                    Self::$variant $(($($held),*))? $({ $($field),* })? => {
                        <u8 as $crate::Codec>::encode(&$tag, out);
                        $($($crate::Codec::encode_as($held, format, out);)*)?
                        $($($crate::Codec::encode_as($field, format, out);)*)?
                    }
                )*}
            }
            fn decode_as(format: $crate::Format, input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                match <u8 as $crate::Codec>::decode(input)? {
                    $($tag => {
                        $($(let $held = $crate::Codec::decode_as(format, input)?;)*)?
                        $($(let $field = $crate::Codec::decode_as(format, input)?;)*)?
                        Ok(Self::$variant $(($($held),*))? $({ $($field),* })?)
                    })*
                    other => Err($crate::DecodeError::Unknown($what, other.into())),
                }
            }
        }
    )*};
}
