//! Manages users and roles through the Auth service.

use littleraft_api::authpb::permission::Type;
use littleraft_api::authpb::{Permission, UserAddOptions};
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthUserAddRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthenticateRequest,
};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use crate::common::timeouts::block_on;
use crate::common::when_available;

/// The flag that authenticates a client command as root.
pub const ROOT: &str = "--user=root:secret";

/// A blocking client of the Auth service, which retries while the server is unavailable.
pub struct Accounts(Endpoint);

impl Accounts {
    pub fn at(url: &str) -> Self {
        Self(Endpoint::from_shared(url.to_owned()).expect("URL should be valid"))
    }

    /// Returns the default response if the user or role exists, because an attempt that timed out
    /// may have added it.
    fn send<T: Default>(
        &self,
        send: impl AsyncFn(&mut AuthClient<Channel>) -> Result<Response<T>, Status>,
    ) -> T {
        let attempt = || async { send(&mut AuthClient::new(self.0.connect_lazy())).await };
        match block_on(when_available(attempt)) {
            Err(status) if status.message().ends_with("name already exists") => T::default(),
            response => response.expect("request should succeed").into_inner(),
        }
    }

    pub fn add_user(&self, name: &str, password: Option<&str>) {
        let no_password = password.is_none();
        let request = AuthUserAddRequest {
            name: name.into(),
            password: password.unwrap_or_default().into(),
            options: Some(UserAddOptions { no_password }),
            ..AuthUserAddRequest::default()
        };
        self.send(async |auth| auth.user_add(request.clone()).await);
    }

    pub fn add_role(&self, name: &str) {
        let request = AuthRoleAddRequest { name: name.into() };
        self.send(async |auth| auth.role_add(request.clone()).await);
    }

    pub fn delete_role(&self, name: &str) {
        let request = AuthRoleDeleteRequest { role: name.into() };
        self.send(async |auth| auth.role_delete(request.clone()).await);
    }

    pub fn permit(&self, role: &str, kind: Type, key: &'static str, range_end: &'static str) {
        let perm = Some(Permission {
            perm_type: kind.into(),
            key: key.into(),
            range_end: range_end.into(),
        });
        let name = role.into();
        let request = AuthRoleGrantPermissionRequest { name, perm };
        self.send(async |auth| auth.role_grant_permission(request.clone()).await);
    }

    pub fn grant(&self, user: &str, role: &str) {
        let user = user.into();
        let role = role.into();
        let request = AuthUserGrantRoleRequest { user, role };
        self.send(async |auth| auth.user_grant_role(request.clone()).await);
    }

    /// Adds the user of [`ROOT`], and enables authentication.
    pub fn enable_with_root(&self) {
        self.add_user("root", Some("secret"));
        self.grant("root", "root");
        self.enable();
    }

    pub fn enable(&self) {
        self.send(async |auth| auth.auth_enable(AuthEnableRequest {}).await);
    }

    pub fn disable(&self) {
        let token = self.root_token();
        self.send(async |auth| {
            let mut request = Request::new(AuthDisableRequest {});
            let token = token.parse().expect("token should be ASCII");
            request.metadata_mut().insert("token", token);
            auth.auth_disable(request).await
        });
    }

    pub fn root_token(&self) -> String {
        let name = "root".into();
        let password = "secret".into();
        let request = AuthenticateRequest { name, password };
        let response = self.send(async |auth| auth.authenticate(request.clone()).await);
        response.token
    }

    /// Describes the users, and the roles other than root, whose permissions etcd 3.5 omits.
    pub fn describe(&self) -> Vec<String> {
        let users = self.send(async |auth| auth.user_list(AuthUserListRequest {}).await);
        let roles = self.send(async |auth| auth.role_list(AuthRoleListRequest {}).await);
        let mut lines = Vec::new();
        for name in users.users {
            let request = AuthUserGetRequest { name };
            let user = self.send(async |auth| auth.user_get(request.clone()).await);
            lines.push(format!("user {}: {:?}", request.name, user.roles));
        }
        for role in roles.roles.into_iter().filter(|role| role != "root") {
            let request = AuthRoleGetRequest { role };
            let role = self.send(async |auth| auth.role_get(request.clone()).await);
            lines.push(format!("role {}: {:?}", request.role, role.perm));
        }
        lines
    }
}
