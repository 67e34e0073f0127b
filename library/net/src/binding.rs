//! Binds the sockets of a member, and checks that its peers can reach them.

use std::net::SocketAddr;
use std::{io, thread};

use crate::{Listener, Options, Tcp};

/// Listens on the addresses in `listen`, or else on `own`, which is the address that peers dial.
///
/// # Errors
/// Fails if an address cannot be bound, or if no peer could reach a socket at `own`. If that is a
/// host name, the problem is only passed to `warn`, because DNS may be stale.
pub fn bind_member(
    own: &str,
    listen: &[String],
    options: Options,
    warn: impl FnOnce(String) + Send + 'static,
) -> io::Result<Listener> {
    let resolve = options.resolve;
    let mut addresses = listen.iter().map(String::as_str);
    let listener = Tcp::bind(addresses.next().unwrap_or(own), options)
        .and_then(|listener| addresses.try_fold(listener, Listener::and_on))
        .map_err(io::Error::other)?;
    let is_ipv4 = |address: &String| address.parse().is_ok_and(|at: SocketAddr| at.is_ipv4());
    let has_only_ipv4 = !listen.is_empty() && listen.iter().all(is_ipv4);
    let lacks_ipv6 = format!(
        "{own} has only IPv6 addresses, but this host listens only on IPv4; listen on [::]"
    );
    match own.parse::<SocketAddr>() {
        Ok(literal) if literal.is_ipv6() && has_only_ipv4 => {
            return Err(io::Error::other(lacks_ipv6));
        }
        Err(_) if has_only_ipv4 => {
            let own = own.to_owned();
            // A lookup must not delay the start. If it fails, the peers report that.
            let look_up = move || {
                if resolve(&own).is_ok_and(|all| all.iter().all(SocketAddr::is_ipv6)) {
                    warn(lacks_ipv6);
                }
            };
            thread::Builder::new().name("little-raft-resolve".into()).spawn(look_up)?;
        }
        Err(_)
            if listen.iter().all(|address| address == own)
                && let Some(text) = loopback_problem(own, listener.local_addr()) =>
        {
            warn(text)
        }
        _ => {}
    }
    Ok(listener)
}

/// Debian maps the name of a host to 127.0.1.1, but only on that host.
fn loopback_problem(own: &str, bound: SocketAddr) -> Option<String> {
    let (host, port) = own.rsplit_once(':')?;
    let is_local_name = host.trim_end_matches('.').to_lowercase().ends_with("localhost");
    (bound.ip().is_loopback() && !is_local_name).then(|| {
        format!(
            "this host listens on the loopback address {bound}, which no other host can reach, \
             because it resolves {host} to that; listen on 0.0.0.0:{port}, or correct /etc/hosts"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Returns the error or the warning for a member whose name has only an IPv6 address.
    fn problem(own: &str, listen: &str) -> Option<String> {
        let resolve = |_: &str| Ok(vec!["[2001:db8::1]:7001".parse().unwrap()]);
        let (sender, warnings) = mpsc::channel();
        let warn = move |text| sender.send(text).unwrap();
        let bound =
            bind_member(own, &[listen.into()], Options { resolve, ..Options::default() }, warn);
        bound.err().map(|error| format!("error: {error}")).or_else(|| warnings.recv().ok())
    }

    #[test]
    fn ipv6_with_an_ipv4_socket_fails_for_an_address_and_warns_for_a_name() {
        let text = "has only IPv6 addresses, but this host listens only on IPv4; listen on [::]";
        let error = format!("error: [2001:db8::1]:7001 {text}");
        assert_eq!(problem("[2001:db8::1]:7001", "127.0.0.1:0"), Some(error));
        assert_eq!(problem("one:7001", "127.0.0.1:0"), Some(format!("one:7001 {text}")));
        assert_eq!(problem("192.0.2.1:7001", "127.0.0.1:0"), None);
    }

    /// Only the system's resolver understands this short form, so it counts as a name.
    #[cfg(unix)]
    #[test]
    fn own_name_is_checked_if_it_is_also_the_address_to_listen_on() {
        assert!(problem("127.1:0", "127.1:0").unwrap().contains("loopback"));
    }

    #[test]
    fn own_name_on_loopback_is_a_problem() {
        let problem = |own, bound: &str| loopback_problem(own, bound.parse().unwrap());
        assert!(problem("one:7001", "127.0.1.1:7001").unwrap().contains("0.0.0.0:7001"));
        assert_eq!(problem("LocalHost:7001", "127.0.0.1:7001"), None);
        assert_eq!(problem("one:7001", "192.0.2.1:7001"), None);
    }
}
