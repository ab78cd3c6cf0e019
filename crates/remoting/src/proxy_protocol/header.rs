//! Parses versions 1 and 2 of the header. This module performs no I/O.

use std::net::{IpAddr, SocketAddr};

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The maximum length of a version 1 header, including its line break.
const V1_LEN_MAX: usize = 107;
/// The length of a version 2 header without its addresses and extensions.
const V2_FIXED_LEN: usize = 16;
/// The version 2 commands for the proxy's own connection and for a relayed connection.
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;

/// The meaning of the first bytes of a connection.
#[derive(Debug, PartialEq)]
pub(super) enum Parsed {
    /// More bytes are needed.
    Incomplete,
    /// The connection has no header.
    Absent,
    /// A header of `len` bytes. The header of a health check has no `client`.
    Header { len: usize, client: Option<SocketAddr> },
}

/// Returns true if the first four bytes are those of a header.
pub fn starts_like_header(bytes: &[u8]) -> bool {
    [V1_SIGNATURE, V2_SIGNATURE].iter().any(|signature| bytes.starts_with(&signature[..4]))
}

/// Parses the bytes that a connection has received so far. Returns `None` for a malformed header.
pub(super) fn parse(bytes: &[u8]) -> Option<Parsed> {
    if bytes.starts_with(V1_SIGNATURE) {
        parse_v1(&bytes[..bytes.len().min(V1_LEN_MAX)])
    } else if bytes.starts_with(V2_SIGNATURE) {
        parse_v2(bytes)
    } else if V1_SIGNATURE.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes) {
        Some(Parsed::Incomplete)
    } else {
        Some(Parsed::Absent)
    }
}

fn parse_v1(bytes: &[u8]) -> Option<Parsed> {
    let Some(end) = bytes.windows(2).position(|pair| pair == b"\r\n") else {
        return (bytes.len() < V1_LEN_MAX).then_some(Parsed::Incomplete);
    };
    let fields: Vec<&str> = std::str::from_utf8(&bytes[..end]).ok()?.split(' ').collect();
    let address =
        |ip: &str, port: &str| Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?));
    let client = match fields[1..] {
        ["UNKNOWN", ..] => None,
        ["TCP4" | "TCP6", client, server, client_port, server_port] => {
            address(server, server_port)?;
            Some(address(client, client_port)?)
        }
        _ => return None,
    };
    Some(Parsed::Header { len: end + 2, client })
}

fn parse_v2(bytes: &[u8]) -> Option<Parsed> {
    let Some(&[.., command, transport, high, low]) = bytes.first_chunk::<V2_FIXED_LEN>() else {
        return Some(Parsed::Incomplete);
    };
    let len = V2_FIXED_LEN + usize::from(u16::from_be_bytes([high, low]));
    let Some(payload) = bytes.get(V2_FIXED_LEN..len) else { return Some(Parsed::Incomplete) };
    let client = match (command, transport) {
        // An unspecified transport and a Unix socket have no IP address.
        (V2_LOCAL, _) | (V2_PROXY, 0x00 | 0x31) => None,
        (V2_PROXY, 0x11) => Some(source_address::<4>(payload)?),
        (V2_PROXY, 0x21) => Some(source_address::<16>(payload)?),
        _ => return None,
    };
    Some(Parsed::Header { len, client })
}

/// Returns the source from two IP addresses of `LEN` bytes and two ports. Extensions are ignored.
fn source_address<const LEN: usize>(payload: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; LEN]>,
{
    let &[high, low, _, _] = payload.get(2 * LEN..)?.first_chunk::<4>()?;
    Some(SocketAddr::new((*payload.first_chunk::<LEN>()?).into(), u16::from_be_bytes([high, low])))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IPV4: [u8; 12] = [192, 0, 2, 1, 10, 0, 0, 1, 1, 2, 0, 80];

    fn v2(command: u8, transport: u8, payload: &[u8]) -> Vec<u8> {
        [V2_SIGNATURE, &[command, transport], &(payload.len() as u16).to_be_bytes(), payload]
            .concat()
    }

    #[test]
    fn a_header_is_complete_exactly_at_its_last_byte() {
        let ipv6 = [&7u128.to_be_bytes()[..], &[9; 16], &[1, 2, 0, 80]].concat();
        let extended = [&IPV4[..], &[4, 1, 0], &[0; 256]].concat();
        for (header, client) in [
            (b"PROXY TCP4 192.0.2.1 10.0.0.1 258 80\r\n".to_vec(), Some("192.0.2.1:258")),
            (b"PROXY TCP6 ::7 ::9 258 80\r\n".to_vec(), Some("[::7]:258")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (format!("{:105}\r\n", "PROXY UNKNOWN").into_bytes(), None),
            (v2(V2_PROXY, 0x11, &IPV4), Some("192.0.2.1:258")),
            (v2(V2_PROXY, 0x11, &extended), Some("192.0.2.1:258")),
            (v2(V2_PROXY, 0x21, &ipv6), Some("[::7]:258")),
            (v2(V2_PROXY, 0, &[]), None),
            (v2(V2_LOCAL, 0x11, &IPV4), None),
        ] {
            let (len, client) = (header.len(), client.map(|it| it.parse().unwrap()));
            let bytes = [&header[..], b"data\r\n"].concat();
            assert!(starts_like_header(&bytes));
            for end in 0..=bytes.len() {
                let expected =
                    if end < len { Parsed::Incomplete } else { Parsed::Header { len, client } };
                assert_eq!(parse(&bytes[..end]), Some(expected), "{header:?}");
            }
        }
    }

    #[test]
    fn other_protocols_have_no_header() {
        for bytes in [&b"\0"[..], b"\x16", b"PRI * HTTP/2.0", b"POST /", b"\r\nGET /"] {
            assert_eq!(parse(bytes), Some(Parsed::Absent));
            assert!(!starts_like_header(bytes));
        }
    }

    #[test]
    fn malformed_headers_are_rejected() {
        for header in [
            b"PROXY \r\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 10.0.0.1 258\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 host 258 80\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 10.0.0.1 65536 80\r\n".to_vec(),
            format!("{:106}\r\n", "PROXY UNKNOWN").into_bytes(),
            v2(V2_PROXY, 0x11, &IPV4[..11]),
            v2(V2_PROXY, 0x21, &IPV4),
            v2(V2_PROXY, 0x12, &IPV4),
            v2(0x31, 0x11, &IPV4),
        ] {
            assert_eq!(parse(&header), None, "{header:?}");
        }
    }
}
