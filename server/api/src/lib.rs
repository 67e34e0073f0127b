//! Messages and services of the etcd API and of Little Raft's extensions.
//!
//! The code is generated from the files in `proto` by `cargo codegen`.
#![allow(missing_docs, clippy::all, rust_2018_idioms)] // generated; documented in the .proto files

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};

/// Key-value pairs and events.
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// The etcd v3 API.
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// Permission types.
pub mod authpb {
    include!("generated/authpb.rs");
}

/// The etcd lock service.
pub mod lock {
    include!("generated/v3lockpb.rs");
}

/// The etcd election service.
pub mod election {
    include!("generated/v3electionpb.rs");
}

/// Little Raft's extensions to the API.
pub mod group {
    include!("generated/little_raft_group.rs");
}

/// The standard gRPC health service.
pub mod health {
    include!("generated/grpc.health.v1.rs");
}

/// The etcd version reported to clients. Some clients check it before using a feature.
pub const ETCD_VERSION: &str = "3.7.0";

/// The prefix of the error that a witness returns for data requests. The request was not applied
/// and can be retried on another member.
pub const NO_DATA: &str = "etcdserver: this member is a witness and has no data";

/// The error of a member without a leader. The request was not applied, and can be retried.
pub const NO_LEADER: &str = "etcdserver: no leader";

/// The descriptors of all messages and services, parsed on first use.
pub static SCHEMA: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let text = include_str!("generated/descriptors.json");
    let kind = DescriptorPool::global().get_message_by_name("google.protobuf.FileDescriptorSet");
    let kind = kind.expect("global pool should contain FileDescriptorSet");
    let files = DynamicMessage::deserialize(kind, &mut serde_json::Deserializer::from_str(text));
    let files = files.expect("generated descriptors should be valid").encode_to_vec();
    DescriptorPool::decode(&files[..]).expect("generated descriptors should be valid")
});

/// A prost codec with small initial buffers. Most messages are much smaller than the 8 KiB that
/// tonic allocates by default.
pub struct SmallCodec<T, U>(std::marker::PhantomData<(T, U)>);

fn buffers() -> tonic::codec::BufferSettings {
    tonic::codec::BufferSettings::new(512, 32 * 1024)
}

impl<T, U> Default for SmallCodec<T, U> {
    fn default() -> Self {
        Self(std::marker::PhantomData)
    }
}

impl<T, U> tonic::codec::Codec for SmallCodec<T, U>
where
    T: prost::Message + Send + 'static,
    U: prost::Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = tonic_prost::ProstEncoder<T>;
    type Decoder = tonic_prost::ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        Self::Encoder::new(buffers())
    }

    fn decoder(&mut self) -> Self::Decoder {
        Self::Decoder::new(buffers())
    }
}
