//! The encoding of the host's own files and messages.

/// Returns `prefix`, followed by the encoding of `value`.
pub(crate) fn to_cbor(prefix: &[u8], value: impl minicbor::Encode<()>) -> Vec<u8> {
    let mut bytes = prefix.to_vec();
    minicbor::encode(value, &mut bytes).expect("vector should grow");
    bytes
}
