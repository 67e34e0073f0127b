//! Requests over TCP, each prefixed with its length. AppendEntries requests are pipelined.

use std::io::{self, ErrorKind};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use littleraft_peers::Outcome;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{LogIdOf, SnapshotOf, VoteOf};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::{Node, Types};

type Reader = BufReader<OwnedReadHalf>;
type Reply<T> = Result<T, RPCError<Types>>;

/// The first frame of a connection, which names the kind of its requests.
#[derive(Serialize, Deserialize)]
enum Purpose {
    Vote,
    Append,
}

/// An `AppendResult` that can be encoded.
#[derive(Serialize, Deserialize)]
enum Appended {
    Matched(Option<LogIdOf<Types>>),
    Conflict(LogIdOf<Types>),
    HigherVote(VoteOf<Types>),
}

impl Appended {
    fn new(result: AppendResult<Types>) -> Self {
        match result {
            Ok(last) => Self::Matched(last),
            Err(AppendError::Conflict { log_id, .. }) => Self::Conflict(log_id),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    fn into_result(self) -> AppendResult<Types> {
        match self {
            Self::Matched(last) => Ok(last),
            Self::Conflict(log_id) => Err(AppendError::Conflict { log_id, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        }
    }
}

pub async fn listen(address: &str, node: Node) -> Outcome {
    let listener = TcpListener::bind(address).await?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, node.clone()));
        }
    });
    Ok(())
}

async fn respond(stream: TcpStream, Node(raft): Node) -> Outcome {
    let (mut reader, mut writer) = split(stream)?;
    if let Purpose::Vote = receive(&mut reader).await? {
        let response = raft.vote(receive(&mut reader).await?).await?;
        return Ok(send(&mut writer, &response).await?);
    }
    let mut results = raft.stream_append(frames(reader)).boxed();
    while let Some(result) = results.next().await {
        send(&mut writer, &Appended::new(result?)).await?;
    }
    Ok(())
}

/// The addresses of all replicas.
pub struct Network(pub Vec<String>);

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &()) -> Link {
        Link(self.0[target as usize - 1].clone())
    }
}

pub struct Link(String);

impl Link {
    async fn connect(&self, purpose: Purpose) -> io::Result<(Reader, OwnedWriteHalf)> {
        let (reader, mut writer) = split(TcpStream::connect(&self.0).await?)?;
        send(&mut writer, &purpose).await?;
        Ok((reader, writer))
    }

    async fn call<R: DeserializeOwned>(&self, purpose: Purpose, body: impl Serialize) -> Reply<R> {
        let (mut reader, mut writer) = self.connect(purpose).await.map_err(unreachable)?;
        send(&mut writer, &body).await.map_err(unreachable)?;
        receive(&mut reader).await.map_err(unreachable)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Reply<AppendResult<Types>> {
        self.call(Purpose::Append, request).await.map(Appended::into_result)
    }

    fn stream_append<'a, S>(
        &'a mut self,
        mut requests: S,
        _: RPCOption,
    ) -> BoxFuture<'a, Reply<BoxStream<'a, Reply<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let (reader, mut writer) = self.connect(Purpose::Append).await.map_err(unreachable)?;
            tokio::spawn(async move {
                while let Some(request) = requests.next().await {
                    send(&mut writer, &request).await?;
                }
                io::Result::Ok(())
            });
            Ok(frames(reader).map(Appended::into_result).map(Ok).boxed())
        })
    }

    async fn vote(&mut self, vote: VoteRequest<Types>, _: RPCOption) -> Reply<VoteResponse<Types>> {
        self.call(Purpose::Vote, vote).await
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(Unreachable::new(&io::Error::from(ErrorKind::Unsupported)).into())
    }
}

fn unreachable(error: io::Error) -> RPCError<Types> {
    Unreachable::new(&error).into()
}

fn split(stream: TcpStream) -> io::Result<(Reader, OwnedWriteHalf)> {
    stream.set_nodelay(true)?;
    let (reader, writer) = stream.into_split();
    Ok((BufReader::with_capacity(256 << 10, reader), writer))
}

async fn send(writer: &mut OwnedWriteHalf, value: &impl Serialize) -> io::Result<()> {
    let length = bincode::serialized_size(value).map_err(io::Error::other)? as u32;
    let mut frame = Vec::with_capacity(4 + length as usize);
    frame.extend(length.to_be_bytes());
    bincode::serialize_into(&mut frame, value).map_err(io::Error::other)?;
    writer.write_all(&frame).await
}

async fn receive<T: DeserializeOwned>(reader: &mut Reader) -> io::Result<T> {
    let mut frame = vec![0; reader.read_u32().await? as usize];
    reader.read_exact(&mut frame).await?;
    bincode::deserialize(&frame).map_err(io::Error::other)
}

/// Returns the frames until the connection is closed.
fn frames<T: DeserializeOwned + Send + 'static>(reader: Reader) -> BoxStream<'static, T> {
    let next = |mut reader| async { Some((receive(&mut reader).await.ok()?, reader)) };
    stream::unfold(reader, next).boxed()
}
