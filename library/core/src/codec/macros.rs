//! Macros that implement [`Codec`](crate::Codec) from a list of fields or variants.

/// Implements [`Codec`](crate::Codec) for structs. The fields are encoded in the given order, after
/// an optional version byte.
#[doc(hidden)]
#[macro_export]
macro_rules! codec_struct {
    ($($name:ident $(after $version:path)? { $($field:tt),* $(,)? })*) => {$(
        impl $crate::Codec for $name {
            fn encode(&self, out: &mut bytes::BytesMut) {
                $($crate::Codec::encode(&$version, out);)?
                $($crate::Codec::encode(&self.$field, out);)*
            }
            fn decode(input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                $(match <u8 as $crate::Codec>::decode(input)? {
                    version if version == $version => {}
                    other => return Err($crate::DecodeError::Unknown("message version", other.into())),
                })?
                Ok(Self { $($field: $crate::Codec::decode(input)?),* })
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
        impl $(<$($of: $crate::Codec),*>)? $crate::Codec for $name $(<$($of),*>)? {
            fn encode(&self, out: &mut bytes::BytesMut) {
                match self {$(
                    Self::$variant $(($($held),*))? $({ $($field),* })? => {
                        <u8 as $crate::Codec>::encode(&$tag, out);
                        $($($crate::Codec::encode($held, out);)*)?
                        $($($crate::Codec::encode($field, out);)*)?
                    }
                )*}
            }
            fn decode(input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                match <u8 as $crate::Codec>::decode(input)? {
                    $($tag => {
                        $($(let $held = $crate::Codec::decode(input)?;)*)?
                        $($(let $field = $crate::Codec::decode(input)?;)*)?
                        Ok(Self::$variant $(($($held),*))? $({ $($field),* })?)
                    })*
                    other => Err($crate::DecodeError::Unknown($what, other.into())),
                }
            }
        }
    )*};
}
