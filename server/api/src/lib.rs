//! The messages and services of etcd's API, and those of our own. The code is generated from the files in `proto`;
//! `server/server/tests/program/generated.rs` writes it.
#![allow(missing_docs, clippy::all, rust_2018_idioms)] // generated; documented in the .proto files

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};

/// A key with its value.
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// The etcd v3 API.
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// Rights to keys.
pub mod authpb {
    include!("generated/authpb.rs");
}

/// etcd's locks.
pub mod lock {
    include!("generated/v3lockpb.rs");
}

/// etcd's elections among clients.
pub mod election {
    include!("generated/v3electionpb.rs");
}

/// Calls of our own.
pub mod group {
    include!("generated/little_raft_group.rs");
}

/// The health service of gRPC itself.
pub mod health {
    include!("generated/grpc.health.v1.rs");
}

/// The version of etcd that clients see. Some require a minimum before they use a feature.
pub const ETCD_VERSION: &str = "3.7.0";

/// The beginning of a witness's refusal. It means that nothing was done, and another member may be asked.
pub const NO_DATA: &str = "etcdserver: this member is a witness and has no data";

/// The descriptions of all messages and services. They are read at the first use.
pub static SCHEMA: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let text = include_str!("generated/descriptors.json");
    let kind = DescriptorPool::global().get_message_by_name("google.protobuf.FileDescriptorSet");
    let kind = kind.expect("descriptions are described by the library");
    let files = DynamicMessage::deserialize(kind, &mut serde_json::Deserializer::from_str(text));
    let files = files.expect("it is generated").encode_to_vec();
    DescriptorPool::decode(&files[..]).expect("it is generated")
});

/// Codes messages as prost does, beginning with small buffers: most requests and answers are far smaller than the
/// 8 KiB that tonic would take for each.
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
