//! The form of a TCP address.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// The length limit of each part of a host name.
const LABEL_BYTES_MAX: usize = 63;

/// Returns whether `address` is exactly one `host:port`, with a port other than zero.
pub fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    // Only a socket address can have an IPv6 scope.
    let has_host = is_host(host) || address.parse::<SocketAddr>().is_ok();
    has_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// Returns whether `host` is a host name, an IPv4 address, or an IPv6 address in brackets. A host
/// whose last label is numeric must be a valid IPv4 address.
pub fn is_host(host: &str) -> bool {
    if let Some(rest) = host.strip_prefix('[') {
        let address = rest.strip_suffix(']');
        return address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
    }
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    if labels.clone().next_back().is_some_and(is_number) {
        return host.parse::<Ipv4Addr>().is_ok();
    }
    labels.all(is_label)
}

fn is_label(label: &str) -> bool {
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=LABEL_BYTES_MAX).contains(&label.len()) && label.bytes().all(is_name_byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_ip_addresses() {
        for host in ["h", "a_b", "db-1.local.", "10.0.0.1", "[::1]", "1a"] {
            assert!(is_host(host), "{host}");
        }
        for host in
            ["", ".", "a..b", "a b", "h:1", "u@h", "10.0.0", "10.0.0.256", "::1", "[::1", "[h]"]
        {
            assert!(!is_host(host), "{host}");
        }
    }

    #[test]
    fn address_has_one_host_and_one_port() {
        for address in ["h:1", "10.0.0.1:65535", "[::1]:1", "[fe80::1%2]:1"] {
            assert!(is_host_and_port(address), "{address}");
        }
        for address in ["h", "h:", ":1", "h:0", "h:65536", "h:1\r", "a:1;b:2", "::1:1", "[::1]"] {
            assert!(!is_host_and_port(address), "{address:?}");
        }
    }
}
