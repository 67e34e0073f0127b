//! Tells servers who the user is.

use std::fmt;

use clap::Args;
use little_raft_api::etcdserverpb::AuthenticateRequest;
use little_raft_api::etcdserverpb::auth_client::AuthClient;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::{ClientError, terminal};

/// A connection whose requests say who the user is.
pub type Connected = InterceptedService<Channel, Token>;

/// The options for servers that ask who the user is.
#[derive(Args, Clone)]
pub struct Credentials {
    /// User, as NAME or NAME:PASSWORD; you are asked for a missing password.
    #[arg(long, env = "ETCDCTL_USER", hide_env_values = true, global = true)]
    pub user: Option<String>,
    /// Password of --user, which is only the name then.
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true, global = true)]
    pub password: Option<String>,
    /// A token of the user, for programs that have one. No password is needed then.
    #[arg(skip)]
    pub token: Option<String>,
}

/// The proof of who the user is.
#[derive(Clone, Debug)]
pub enum Proof {
    /// A server gives a token for it.
    Password(AuthenticateRequest),
    /// Nothing needs to be asked.
    Token(Token),
}

impl fmt::Debug for Credentials {
    /// Shows no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Returns the proof of who the user is. Reads a missing password from standard input.
    pub(super) fn proof(&self) -> Result<Option<Proof>, ClientError> {
        if let Some(token) = &self.token {
            let token = token
                .parse()
                .map_err(|_| ClientError::Usage("the token isn't text".into()))?;
            return Ok(Some(Proof::Token(Token(Some(token)))));
        }
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let Some(user) = given(&self.user) else {
            return Ok(None);
        };
        let (name, password) = match (given(&self.password), user.split_once(':')) {
            (Some(password), _) => (user, password),
            (None, Some((name, password))) => (name.into(), password.into()),
            (None, None) => (user, terminal::password("Password: ")?),
        };
        Ok(Some(Proof::Password(AuthenticateRequest {
            name,
            password,
        })))
    }
}

/// The token that a server has given for the password, if there was one.
#[derive(Clone, Debug)]
pub struct Token(Option<MetadataValue<Ascii>>);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

/// Shows a server the proof.
pub async fn sign_in(channel: Channel, proof: Option<&Proof>) -> Result<Connected, Status> {
    let token = match proof {
        Some(Proof::Password(request)) => Token(token(channel.clone(), request.clone()).await?),
        Some(Proof::Token(token)) => token.clone(),
        None => Token(None),
    };
    Ok(InterceptedService::new(channel, token))
}

async fn token(
    channel: Channel,
    proof: AuthenticateRequest,
) -> Result<Option<MetadataValue<Ascii>>, Status> {
    match AuthClient::new(channel).authenticate(proof).await {
        Ok(answer) => {
            let token = answer.into_inner().token.parse();
            let unusable = |_| Status::internal("the server's token isn't text");
            token.map(Some).map_err(unusable)
        }
        // Everybody may do everything there.
        Err(status) if status.message() == "etcdserver: authentication is not enabled" => Ok(None),
        Err(status) => Err(status),
    }
}
