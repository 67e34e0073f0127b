//! Client authentication.

use std::fmt;

use clap::Args;
use littleraft_api::etcdserverpb::AuthenticateRequest;
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::{ClientError, terminal};

/// A channel that attaches the auth token to each request.
pub type AuthenticatedChannel = InterceptedService<Channel, Token>;

/// The authentication options.
#[derive(Args, Clone)]
pub struct Credentials {
    /// User, as NAME or NAME:PASSWORD (prompts for the password if omitted).
    #[arg(long, env = "ETCDCTL_USER", hide_env_values = true, global = true)]
    #[arg(help_heading = "Authentication options")]
    pub user: Option<String>,
    /// Password for --user. If set, the value of --user is treated as a name even if it contains a
    /// colon.
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true, global = true)]
    #[arg(help_heading = "Authentication options")]
    pub password: Option<String>,
    /// An existing auth token to use instead of a password.
    #[arg(skip)]
    pub token: Option<String>,
}

/// The credential used to authenticate.
#[derive(Clone, Debug)]
pub enum Credential {
    /// A user name and password, which the server exchanges for a token.
    Password(AuthenticateRequest),
    /// An existing token.
    Token(Token),
}

impl fmt::Debug for Credentials {
    /// Omits all fields so that passwords are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Returns the credential to use, prompting for the password if none was given.
    pub(super) fn credential(&self) -> Result<Option<Credential>, ClientError> {
        if let Some(token) = &self.token {
            let token = token
                .parse()
                .map_err(|_| ClientError::Usage("the auth token is not valid ASCII".into()))?;
            return Ok(Some(Credential::Token(Token(Some(token)))));
        }
        let non_empty = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let Some(user) = non_empty(&self.user) else {
            return Ok(None);
        };
        let (name, password) = match (non_empty(&self.password), user.split_once(':')) {
            (Some(password), _) => (user, password),
            (None, Some((name, password))) => (name.into(), password.into()),
            (None, None) => (user, terminal::password()?),
        };
        Ok(Some(Credential::Password(AuthenticateRequest { name, password })))
    }
}

/// An interceptor that adds the auth token, if any, to each request.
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

/// Obtains a token if necessary, and returns a channel that sends it with each request.
pub async fn authenticated_channel(
    channel: Channel,
    credential: Option<&Credential>,
) -> Result<AuthenticatedChannel, Status> {
    let token = match credential {
        Some(Credential::Password(request)) => {
            Token(token(channel.clone(), request.clone()).await?)
        }
        Some(Credential::Token(token)) => token.clone(),
        None => Token(None),
    };
    Ok(InterceptedService::new(channel, token))
}

async fn token(
    channel: Channel,
    credential: AuthenticateRequest,
) -> Result<Option<MetadataValue<Ascii>>, Status> {
    match AuthClient::new(channel).authenticate(credential).await {
        Ok(response) => {
            let token = response.into_inner().token.parse();
            let invalid =
                |_| Status::internal("the server returned an auth token that is not valid ASCII");
            token.map(Some).map_err(invalid)
        }
        // No token is needed while authentication is disabled.
        Err(status) if status.message() == "etcdserver: authentication is not enabled" => Ok(None),
        Err(status) => Err(status),
    }
}
