//! A cluster's directory: the seed list, keys, event logs, data directories, and `cluster.json`, which lists the nodes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use coterie_common::base::address::file_name_part;
use coterie_common::base::clock::wall;
use coterie_common::base::limits::MEMBERS_MAX;
use coterie_common::net::Failure;
use coterie_common::net::event_log::file_name;
use coterie_common::net::key_file::{SEED_KEY_FILE, generate_key, key_file_of, read_key};
use coterie_common::net::platform::{FileLock, older_log, private_file};
use coterie_common::net::token_file::write_token;
use coterie_common::{Address, PublicKey, Role, Token};
use serde::{Deserialize, Serialize};

const RECORDS: &str = "cluster.json";
const LOCK: &str = "cluster.lock";
const SEEDS: &str = "config.csv";
const ORDERS: &str = "orders.txt";
const TOKEN: &str = "join.token";
const HTTP_TOKEN: &str = "http.token";
const LOGS: &str = "outputfile_{role}_{port}.txt";

/// The validity of the generated join token: ten years, so that it never expires in practice.
const TOKEN_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// One node's entry in `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// `seed` or `peer`.
    pub role: String,
    /// The node's cluster address.
    #[serde(with = "as_text")]
    pub address: Address,
    /// The node's current or last HTTP address, if known.
    pub http: Option<String>,
    /// The process ID, while the node runs.
    pub pid: Option<u32>,
    /// The path of the node's event log.
    pub log: PathBuf,
    /// A seed's data directory.
    pub data: Option<PathBuf>,
    /// A seed's public key, in a secure cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

mod as_text {
    use coterie_common::Address;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(address: &Address, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(address)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Address, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

impl NodeRecord {
    /// Returns the node's role.
    pub fn role(&self) -> Role {
        if self.role == "seed" { Role::Seed } else { Role::Peer }
    }
}

/// A cluster's directory. It is locked, so that no other process can run a cluster in it.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    nodes: Vec<NodeRecord>,
    _lock: FileLock,
}

/// Prefixes the message of `error` with `path`.
pub(super) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl Directory {
    /// Creates the directory if necessary and locks it.
    pub fn open(path: &Path) -> io::Result<Self> {
        let named = |e| with_path(path, &e);
        fs::create_dir_all(path).map_err(named)?;
        let path = &path.canonicalize().map_err(named)?;
        let lock = lock(&path.join(LOCK)).map_err(named)?;
        let nodes = read_records(path).map_err(named)?;
        if nodes.is_empty() && path.join(SEEDS).exists() {
            let problem =
                format!("would overwrite a {SEEDS} that `coterie up` did not create; use another --dir");
            return Err(named(io::Error::new(io::ErrorKind::AlreadyExists, problem)));
        }
        Ok(Directory { path: path.clone(), nodes, _lock: lock })
    }

    /// Opens the directory like [`open`](Self::open), and deletes the earlier cluster's files.
    pub fn open_fresh(path: &Path) -> io::Result<Self> {
        let mut directory = Self::open(path)?;
        if !directory.nodes.is_empty() {
            directory.clear().map_err(|e| with_path(path, &e))?;
        }
        Ok(directory)
    }

    /// Returns the directory's canonical path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the file with the address at which `coterie up` accepts commands from the web page.
    pub fn orders_path(&self) -> PathBuf {
        self.path.join(ORDERS)
    }

    /// Returns the `--state-dir` of the peer at `address`.
    pub fn state_path(&self, address: Address) -> PathBuf {
        self.path.join("data").join(format!(
            "peer_{}_{}",
            file_name_part(&address.ip().to_string()),
            address.port()
        ))
    }

    /// Returns the `--socket` of the peer with `name`, such as `p1`.
    pub fn socket_path(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.sock"))
    }

    /// Returns the records of the cluster's nodes.
    pub fn nodes(&self) -> &[NodeRecord] {
        &self.nodes
    }

    /// Generates a seed's key and writes it to the seed's default key file.
    pub(super) fn make_key(&self, seed: Address) -> io::Result<PublicKey> {
        generate_key(&self.key_path(seed)).map_err(|failure| io::Error::other(failure.to_string()))
    }

    /// Writes a join token, signed by `seed`, that admits every peer of this cluster.
    pub(super) fn make_token(&self, seed: Address) -> io::Result<()> {
        let failed = |failure: Failure| io::Error::other(failure.to_string());
        let key = read_key(&self.key_path(seed)).map_err(failed)?;
        let token =
            Token::signed(&key.secret, rand::random(), wall().after(TOKEN_VALIDITY), MEMBERS_MAX as u32);
        write_token(&self.token_path(), &token).map_err(failed)
    }

    /// Returns the path of the join token. The file exists only in a secure cluster.
    pub fn token_path(&self) -> PathBuf {
        self.path.join(TOKEN)
    }

    /// Returns the path of the token that HTTP requests need in a secure cluster. Creates the file if it does not exist.
    pub fn http_token_path(&self) -> io::Result<PathBuf> {
        let file = self.path.join(HTTP_TOKEN);
        match private_file(&file) {
            Ok(mut new) => writeln!(new, "{:032x}", rand::random::<u128>())?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        Ok(file)
    }

    fn key_path(&self, seed: Address) -> PathBuf {
        self.path.join(key_file_of(SEED_KEY_FILE, &seed.ip().to_string(), seed.port()))
    }

    /// Builds the record for a new node at `address`.
    pub fn new_record(&self, role: Role, address: Address) -> NodeRecord {
        record_in(&self.path, role, address)
    }

    /// Writes `cluster.json` and then the seed list. The order matters, because a seed list without `cluster.json` is
    /// assumed to belong to the user.
    pub fn write(&mut self, nodes: Vec<NodeRecord>) -> io::Result<()> {
        let seeds: String = nodes
            .iter()
            .filter(|node| node.role() == Role::Seed)
            .map(|node| {
                let key = node.key.as_ref().map_or_default(|key| format!(",{key}"));
                format!("{},{}{key}\n", node.address.ip(), node.address.port())
            })
            .collect();
        let named = |e| with_path(&self.path, &e);
        let json = serde_json::to_vec_pretty(&nodes).map_err(io::Error::other)?;
        replace(&self.path.join(RECORDS), &json).map_err(named)?;
        replace(&self.path.join(SEEDS), seeds.as_bytes()).map_err(named)?;
        self.nodes = nodes;
        Ok(())
    }

    /// Removes the files that the cluster created, and no others.
    fn clear(&mut self) -> io::Result<()> {
        for (name, node) in super::named(std::mem::take(&mut self.nodes)) {
            remove_if_present(&self.socket_path(&name))?;
            remove_if_present(&node.log)?;
            remove_if_present(&older_log(&node.log))?;
            remove_if_present(&stderr_path(&node))?;
            if let Some(data) = node.data {
                remove_if_present(&data.join("log.redb"))?;
                remove_if_present(&data.join("last-ready"))?;
                // This fails if the directory has other files, which must stay.
                let _ = fs::remove_dir(&data);
            }
            let state = self.state_path(node.address);
            for file in ["peer.lock", "registrations.json", "registrations.json.lock", "view.bin"] {
                remove_if_present(&state.join(file))?;
            }
            let _ = fs::remove_dir(&state);
            remove_if_present(&self.key_path(node.address))?;
        }
        let _ = fs::remove_dir(self.path.join("data"));
        for file in [TOKEN, HTTP_TOKEN, ORDERS, SEEDS, RECORDS] {
            remove_if_present(&self.path.join(file))?;
        }
        Ok(())
    }
}

fn record_in(path: &Path, role: Role, address: Address) -> NodeRecord {
    let data = format!("seed_{}_{}", file_name_part(&address.ip().to_string()), address.port());
    NodeRecord {
        role: role.lower().to_owned(),
        address,
        http: None,
        pid: None,
        log: path.join(file_name(LOGS, role, address)),
        data: (role == Role::Seed).then(|| path.join("data").join(data)),
        key: None,
    }
}

/// Reads the node records in `path` without locking it. Returns an empty list if it holds no cluster.
pub(super) fn read_records(path: &Path) -> io::Result<Vec<NodeRecord>> {
    let json = match fs::read(path.join(RECORDS)) {
        Ok(json) => json,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let nodes: Result<Vec<NodeRecord>, _> = serde_json::from_slice(&json);
    let nodes = nodes.map_err(|error| io::Error::other(format!("{RECORDS}: {error}")))?;
    // Recompute the paths. In a copied directory, the stored paths point to the original.
    let here = |node: NodeRecord| {
        let NodeRecord { log, data, .. } = record_in(path, node.role(), node.address);
        NodeRecord { log, data, ..node }
    };
    Ok(nodes.into_iter().map(here).collect())
}

/// Returns the path of the file that receives a node's stderr.
pub fn stderr_path(node: &NodeRecord) -> PathBuf {
    node.log.with_extension("stderr.txt")
}

/// Returns the path of the seed list in `directory`.
pub fn seed_list_path(directory: &Path) -> PathBuf {
    directory.join(SEEDS)
}

fn remove_if_present(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Replaces a file atomically.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    // Running nodes read the seed list, and Windows may refuse to replace an open file.
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    let new = path.with_extension("new");
    fs::write(&new, content)?;
    fs::rename(new, path)
}

/// Locks the file until the returned handle is dropped. If it is locked already, the error names the holder's PID.
fn lock(path: &Path) -> io::Result<FileLock> {
    let file = File::options().create(true).truncate(false).read(true).write(true).open(path)?;
    let Ok(lock) = FileLock::take(file) else {
        let pid = fs::read_to_string(path).unwrap_or_default();
        return Err(io::Error::other(format!(
            "in use by a running cluster, pid {}; stop it or use another --dir",
            pid.trim()
        )));
    };
    lock.file().set_len(0)?;
    writeln!(lock.file(), "{}", std::process::id())?;
    Ok(lock)
}
