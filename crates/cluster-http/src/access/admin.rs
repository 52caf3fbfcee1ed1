//! Adds, changes and removes the users of the cluster. The caller has checked that an admin asks for it.

use super::{Guard, Password, Proof, Refused, Unreached, User, random_hex};
use cluster_types::access::Role;
use cluster_types::account::{self, Account, NO_USERS_FOR, Records, USERS};
use cluster_types::user::{Rights, UserChange, UserInfo, check_name};
use http::StatusCode;

/// The longest password. It must fit into the headers of a request.
const PASSWORD_BYTES_MAX: usize = 1_024;

impl Guard {
    /// All users of the cluster.
    ///
    /// # Errors
    /// When the records cannot be read.
    pub async fn list_users(&self) -> Result<Vec<UserInfo>, Refused> {
        let mut all: Vec<_> = Account::all(&self.users.records(USERS.into()).await?)
            .map(|user| UserInfo::new(&user.name, user.rights))
            .collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Adds a user. For the first one, it also returns the members that are still open.
    ///
    /// # Errors
    /// When the name is invalid or taken, or if nobody could manage the cluster afterwards.
    pub async fn add_user(
        &self,
        by: Option<&User>,
        name: &str,
        change: &UserChange,
    ) -> Result<(UserInfo, Unreached), Refused> {
        check_name(name).map_err(invalid)?;
        let rights = Rights::of_role(Role::Pin).changed(change).map_err(invalid)?;
        let (hash, chosen) = self.hash(name, change.password.as_deref().unwrap_or("")).await?;
        let _one_at_a_time = self.users.changing.lock().await;
        if by.is_none() {
            self.check_nobody_has_users().await?;
        }
        if !self.users.exist() && rights.role != Role::Admin && !by.is_some_and(|by| self.manages_cluster(by)) {
            return Err(invalid("the first user must have the role admin, because the APIs need a login from then on"));
        }
        if self.account(name).await?.0.is_some()
            || self.configured().is_some_and(|users| users.password_text(name).is_some())
        {
            return Err(Refused::new(
                StatusCode::CONFLICT,
                format!(
                    "the user {name} exists, in the cluster or in service.json: choose another name, or change the user"
                ),
            ));
        }
        let is_first = !self.users.exist();
        let unreached = self.users.edit(Account::add(name, rights, &hash, &random_hex(8)?)).await?;
        if is_first {
            self.users.look_here().await?;
            tokio::time::sleep(NO_USERS_FOR).await;
        }
        Ok((info(name, rights, chosen), if is_first { unreached } else { Unreached::default() }))
    }

    /// Changes a user. A new password revokes all tokens.
    ///
    /// # Errors
    /// When there is no such user, the change is invalid, or it would leave no admin.
    pub async fn change_user(
        &self,
        by: Option<&User>,
        name: &str,
        change: &UserChange,
    ) -> Result<(UserInfo, Unreached), Refused> {
        let (hash, chosen) = match &change.password {
            Some(password) => self.hash(name, password).await.map(|(hash, chosen)| (Some(hash), chosen))?,
            None => (None, String::new()),
        };
        let _one_at_a_time = self.users.changing.lock().await;
        let (account, records) = self.account(name).await?;
        let account = account.ok_or_else(unknown)?;
        // The login can be older than a reset that this request has waited for.
        if by.is_some_and(|by| by.is_of_cluster() && by.name == name && by.hash != account.hash) {
            return Err(Refused::new(StatusCode::UNAUTHORIZED, "unauthorized: the password has changed"));
        }
        let rights = account.rights.changed(change).map_err(invalid)?;
        if rights.role != Role::Admin {
            self.check_other_admin(by, &account).await?;
        }
        let mut edits =
            account.change(&records, (rights != account.rights).then_some(rights), hash.as_deref(), &random_hex(8)?);
        if hash.is_some() {
            edits.extend(self.users.token_removals(name, |_| true).await?);
        }
        self.users.edit(edits).await.map(|unreached| (info(name, rights, chosen), unreached))
    }

    /// Sets the caller's own password, whatever the role.
    ///
    /// # Errors
    /// Unless a user of the cluster has logged in with the present one.
    pub async fn change_password(&self, by: Option<&User>, password: String) -> Result<(UserInfo, Unreached), Refused> {
        let user = by
            .filter(|user| user.is_of_cluster())
            .ok_or_else(|| invalid("this login is not a user of the cluster: see `users` in service.json"))?;
        if user.proof != Proof::Password {
            return Err(Refused::new(
                StatusCode::FORBIDDEN,
                "a token cannot change a password: log in with the password",
            ));
        }
        let mut change = UserChange::default();
        change.password = Some(password);
        self.change_user(by, &user.name, &change).await
    }

    /// Removes a user and their tokens. Their pins stay.
    ///
    /// # Errors
    /// When there is no such user, or it would leave no admin.
    pub async fn remove_user(&self, by: Option<&User>, name: &str) -> Result<Unreached, Refused> {
        let _one_at_a_time = self.users.changing.lock().await;
        let (account, records) = self.account(name).await?;
        let account = account.ok_or_else(unknown)?;
        self.check_other_admin(by, &account).await?;
        self.users.edit([account.remove(&records), self.users.token_removals(name, |_| true).await?].concat()).await
    }

    async fn account(&self, name: &str) -> Result<(Option<Account>, Records), Refused> {
        check_name(name).map_err(invalid)?;
        let records = self.users.records(account::prefix(name)).await?;
        Ok((Account::read(&records, name), records))
    }

    /// A client without a login can add a user only while no peer knows one.
    async fn check_nobody_has_users(&self) -> Result<(), Refused> {
        self.users.look_here().await?;
        self.users.ask_others().await?;
        match self.is_closed() {
            true => {
                Err(Refused::new(StatusCode::UNAUTHORIZED, "unauthorized: the cluster has users: log in as an admin"))
            }
            false => self.users.check_can_know().await,
        }
    }

    async fn check_other_admin(&self, by: Option<&User>, leaving: &Account) -> Result<(), Refused> {
        let is_other = |user: &UserInfo| user.rights.role == Role::Admin && user.name != leaving.name;
        if leaving.rights.role != Role::Admin
            || !by.is_some_and(User::is_of_cluster)
            || self.list_users().await?.iter().any(is_other)
        {
            return Ok(());
        }
        Err(Refused::new(StatusCode::CONFLICT, format!("{} is the last admin: add another one first", leaving.name)))
    }

    /// The hash of a password, and the password if it was empty and is chosen here.
    async fn hash(&self, name: &str, given: &str) -> Result<(String, String), Refused> {
        if given.len() > PASSWORD_BYTES_MAX || given.contains(char::is_control) {
            return Err(invalid(format!(
                "a password can have up to {PASSWORD_BYTES_MAX} bytes, and no line ends or other control characters"
            )));
        }
        let chosen = if given.is_empty() { random_hex(12)? } else { String::new() };
        Ok((Password::hash(&[given, &chosen].concat(), &self.users.hashing, name).await?, chosen))
    }
}

fn info(name: &str, rights: Rights, chosen: String) -> UserInfo {
    let mut info = UserInfo::new(name, rights);
    info.password = chosen;
    info
}

fn invalid(message: impl Into<String>) -> Refused {
    Refused::new(StatusCode::BAD_REQUEST, message)
}

pub(super) fn unknown() -> Refused {
    Refused::new(StatusCode::NOT_FOUND, "the cluster has no such user: see `ipfs-cluster-ctl user ls`")
}
