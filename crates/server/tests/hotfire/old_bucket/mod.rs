//! An S3 server on loopback that starts with the files of a directory as its objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

type Objects = BTreeMap<String, Vec<u8>>;
/// A part of a request line, and the status and body of the response to the matching requests.
pub(crate) type Fault = (&'static str, u16, &'static str);

/// Serves the objects until the process ends, and returns the server's address.
pub(crate) fn serve(directory: &Path, fault: Option<Fault>) -> SocketAddr {
    let objects = Arc::new(Mutex::new(load(directory, "")));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let objects = objects.clone();
            std::thread::spawn(move || respond(&stream, &objects, fault));
        }
    });
    address
}

fn load(directory: &Path, prefix: &str) -> Objects {
    let mut objects = Objects::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let key = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            objects.extend(load(&entry.path(), &format!("{key}/")));
        } else {
            objects.insert(key, fs::read(entry.path()).unwrap());
        }
    }
    objects
}

fn respond(
    mut stream: &TcpStream,
    objects: &Mutex<Objects>,
    fault: Option<Fault>,
) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |len| len.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let line = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.replace("%2F", "/");
    let words: Vec<&str> = line.split([' ', '?', '&']).collect();
    let parameter = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
    let key = words[1].splitn(3, '/').nth(2).unwrap_or_default();
    let range = header("range: bytes=").and_then(|range| range.split_once('-'));
    let mut objects = objects.lock().unwrap();
    let fault = fault.filter(|(part, ..)| line.contains(*part));
    let (status, body) = match (words[0], fault, objects.get(key), range) {
        (_, Some((_, status, body)), ..) => (status, body.as_bytes().to_vec()),
        ("PUT", ..) => {
            objects.insert(key.to_owned(), body);
            (200, Vec::new())
        }
        ("DELETE", ..) => {
            objects.remove(key);
            (204, Vec::new())
        }
        _ if key.is_empty() => {
            let prefix = parameter("prefix=").unwrap_or_default();
            (200, list(&objects, prefix, parameter("delimiter=").is_some()).into_bytes())
        }
        (.., None, _) => (404, b"<Error><Code>NoSuchKey</Code></Error>".to_vec()),
        (.., Some(object), None) => (200, object.clone()),
        (.., Some(object), Some((first, last))) => {
            let end = object.len().min(last.parse::<usize>().unwrap() + 1);
            (206, object[first.parse::<usize>().unwrap()..end].to_vec())
        }
    };
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    )?;
    stream.write_all(&body)
}

fn list(objects: &Objects, prefix: &str, has_delimiter: bool) -> String {
    let entry = |(key, object): (&String, &Vec<u8>)| {
        Some(match key.strip_prefix(prefix)?.split_once('/').filter(|_| has_delimiter) {
            Some((name, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{key}</Key><LastModified>2020-01-01T00:00:00.000Z</LastModified>\
                 <ETag>0</ETag><Size>{}</Size></Contents>",
                object.len()
            ),
        })
    };
    let entries = String::from_iter(objects.iter().filter_map(entry).collect::<BTreeSet<_>>());
    format!(
        "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{entries}</ListBucketResult>"
    )
}
