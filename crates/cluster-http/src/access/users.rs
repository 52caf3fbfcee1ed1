//! Logs in the users of the cluster. Each request reads their records, so a change counts as soon as it arrives.

use super::hashing::Hashing;
use super::token_file::{Stored, id_in};
use super::tokens::key_of;
use super::{Password, Proof, Refused, Unreached, User};
use cluster_component::component::Component;
use cluster_component::errors::StartError;
use cluster_component::ports::Clock;
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::tasks::blocking;
use cluster_types::account::{self, Account, Fact, HAS_USERS, NO_USERS_FOR, RecordEdits, Records};
use cluster_types::admission::Standing;
use cluster_types::user::check_name;
use cluster_types::{Multiaddr, Timestamp};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::OnceCell;

/// The file in a peer's folder that says that its cluster has users. So the ports of a peer that has lost its records
/// stay closed until it has them again.
pub const USERS_MARK: &str = "has-users";

/// The users of the cluster, for all ports of a peer.
pub struct Users {
    pub(super) rpc: Rpc,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) hashing: Hashing,
    /// Held from reading records until their change is written.
    pub(super) changing: tokio::sync::Mutex<()>,
    mark: PathBuf,
    exist: AtomicBool,
    /// Whether the peer has noted that.
    is_noted: AtomicBool,
    /// Until when this peer relies on there being none.
    none_until: Mutex<Duration>,
    /// Where it stands with the members, and until when it relies on that.
    standing: Mutex<(Standing, Duration)>,
    /// The members that this peer joins, and whether its first request has asked the others.
    members: Vec<Multiaddr>,
    has_asked: OnceCell<()>,
    /// The passwords by user, which remember the right one. There is at most one for each name that has had a user.
    passwords: Mutex<HashMap<String, Arc<Password>>>,
}

impl std::fmt::Debug for Users {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Users")
    }
}

/// Notices the first user, and a lack of trust, also at a peer that gets no requests.
#[async_trait::async_trait]
impl Component for Users {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        if self.exist() {
            tracing::info!("the APIs need a login, because {} says that the cluster has users", self.mark.display());
        }
        tasks.spawn_until_stopped("users", async move {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                if self.standing().await.is_ok() && !self.exist() {
                    let _retried = self.look_here().await;
                }
            }
        });
        Ok(())
    }

    async fn shutdown(&self) {}
}

impl Users {
    /// The users as the peer in this folder knows them, which joins these `members`.
    #[must_use]
    pub fn new(rpc: Rpc, clock: Arc<dyn Clock>, folder: &Path, members: Vec<Multiaddr>) -> Self {
        let mark = folder.join(USERS_MARK);
        let exist = AtomicBool::new(mark.exists());
        let (hashing, changing, none_until, has_asked, passwords) = Default::default();
        Self {
            rpc,
            clock,
            hashing,
            changing,
            exist,
            is_noted: AtomicBool::new(false),
            mark,
            none_until,
            standing: Mutex::default(),
            members,
            has_asked,
            passwords,
        }
    }

    /// Whether the cluster is known to have users, or to have had some.
    #[must_use]
    pub fn exist(&self) -> bool {
        self.exist.load(Ordering::Relaxed)
    }

    /// Whether this peer is known to be [cut off](Standing::is_cut_off).
    #[must_use]
    pub fn is_peer_cut_off(&self) -> bool {
        self.standing.lock().0.is_cut_off()
    }

    /// Waits a moment for the records that this peer has missed before its start.
    pub(super) async fn standing(&self) -> Result<Standing, Refused> {
        let (known, until) = *self.standing.lock();
        if self.clock.now().mono < until {
            return Ok(known);
        }
        let standing = self.rpc.call::<Accounts::AwaitRecords>(Target::Local, self.members.clone()).await?;
        self.note(standing.has_users).await?;
        *self.standing.lock() = (standing, self.clock.now().mono + NO_USERS_FOR);
        Ok(standing)
    }

    /// Brings [`exist`](Self::exist) up to date. A peer that has just started can lack the records, so it asks too.
    pub(super) async fn look_for_any(&self) -> Result<(), Refused> {
        let now = self.clock.now().mono;
        if !self.exist() && now >= *self.none_until.lock() {
            self.look_here().await?;
            self.has_asked.get_or_try_init(|| self.ask_others()).await?;
            *self.none_until.lock() = now + NO_USERS_FOR;
        }
        Ok(())
    }

    pub(super) async fn look_here(&self) -> Result<(), Refused> {
        self.note(!self.records(HAS_USERS.into()).await?.is_empty()).await
    }

    pub(super) async fn ask_others(&self) -> Result<(), Refused> {
        if !self.exist() {
            let question = (Fact::Record(HAS_USERS.into()), self.members.clone());
            self.note(self.rpc.call::<Accounts::OthersHave>(Target::Local, question).await?).await?;
        }
        Ok(())
    }

    pub(super) async fn check_can_know(&self) -> Result<(), Refused> {
        Ok(self.rpc.call::<Accounts::CheckCanKnowUsers>(Target::Local, ()).await?)
    }

    async fn note(&self, exist: bool) -> Result<(), Refused> {
        if exist && !self.exist.swap(true, Ordering::Relaxed) {
            tracing::info!("the cluster has users: the APIs need a login from now on");
            if let Err(error) = blocking(|| {
                File::create(&self.mark).and_then(|_| File::open(self.mark.with_file_name("."))?.sync_all())
            }) {
                tracing::warn!(%error, "cannot write {}: without its datastore, this peer would start with open APIs", self.mark.display());
            }
        }
        if self.exist() && !self.is_noted.load(Ordering::Relaxed) {
            self.rpc.call::<Accounts::NoteUsers>(Target::Local, ()).await?;
            self.is_noted.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) async fn records(&self, prefix: String) -> Result<Records, Refused> {
        Ok(self.rpc.call::<Accounts::Records>(Target::Local, prefix).await?)
    }

    pub(super) async fn edit(&self, edits: RecordEdits) -> Result<Unreached, Refused> {
        Ok(Unreached(self.rpc.call::<Accounts::EditRecords>(Target::Local, edits).await?))
    }

    /// A user who can log in.
    pub(super) async fn find(&self, name: &str) -> Result<Option<User>, Refused> {
        if check_name(name).is_err() {
            return Ok(None);
        }
        let account =
            Account::read(&self.records(account::prefix(name)).await?, name).filter(|account| account.hash.is_some());
        Ok(account.map(|Account { name, rights, hash, .. }| User {
            name,
            role: rights.role,
            is_tenant: rights.tenant,
            proof: Proof::Password,
            until: None,
            hash,
        }))
    }

    /// An unknown user takes as long as a known one.
    pub(super) async fn user_of_password(&self, name: &str, given: &str, from: &str) -> Result<Option<User>, Refused> {
        let user = self.find(name).await?;
        let Some(password) = user.as_ref().and_then(|user| self.password_of(user)) else {
            return Password::hash(given, &self.hashing, from).await.map(|_| None);
        };
        Ok(if password.accepts(given, &self.hashing, from).await? { user } else { None })
    }

    fn password_of(&self, user: &User) -> Option<Arc<Password>> {
        let (hash, mut passwords) = (user.hash.as_ref()?, self.passwords.lock());
        if passwords.get(&user.name).is_none_or(|known| known.text != *hash) {
            passwords.insert(user.name.clone(), Arc::new(Password::parse(hash).ok()?));
        }
        passwords.get(&user.name).cloned()
    }

    pub(super) async fn user_of_token(&self, token: &str) -> Result<Option<User>, Refused> {
        let Some(stored) = self.token(id_in(token).unwrap_or_default()).await? else { return Ok(None) };
        let is_valid =
            |user: &User| user.hash.as_ref().is_some_and(|hash| stored.accepts(token, hash, self.clock.now().wall));
        let (user, info) = (self.find(&stored.info.user).await?.filter(is_valid), stored.info);
        let until = info.expires_at.map(Timestamp::unix_secs);
        Ok(user.map(|user| User { role: user.role.min(info.role), proof: Proof::Token(info.id), until, ..user }))
    }

    pub(super) async fn token(&self, id: &str) -> Result<Option<Stored>, Refused> {
        let Some(key) = key_of(id) else { return Ok(None) };
        Ok(self.records(key.clone()).await?.get(&key).and_then(|stored| serde_json::from_slice(stored).ok()))
    }
}
