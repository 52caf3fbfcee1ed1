//! The entries of snapshots, exports and backups, in protobuf and in JSON. A plain pin has the reference's forms.

use crate::json::{write_go_json, write_go_text};
use crate::pin_proto::PinProtoError;
use crate::protobuf::{Reader, Value, Writer};
use crate::request::pin_part;
use crate::{Cid, Edit, Owner, Pin, Requests};
use data_encoding::BASE64;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// The two fields of a stored record. No pin has them.
const RECORD_KEY: u64 = 1_001;
const RECORD_VALUE: u64 = 1_002;

/// All that a state has for one CID, or one record.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant)] // Most entries are pins.
pub enum StateEntry {
    /// A pin whose only request is the shared one.
    Pin(Pin),
    /// The requests for any other CID. There is at least one.
    Requests(Requests),
    /// The key and the value of a record.
    Record(String, Vec<u8>),
}

impl From<Pin> for StateEntry {
    fn from(pin: Pin) -> Self {
        Self::Pin(pin)
    }
}

impl From<Requests> for StateEntry {
    fn from(mut requests: Requests) -> Self {
        match requests.is_plain().then(|| requests.by_owner.pop_first()).flatten() {
            Some((_, pin)) => Self::Pin(Pin { allocations: requests.allocations, ..pin }),
            None => Self::Requests(requests),
        }
    }
}

impl StateEntry {
    /// Its CID. `None` for a record.
    #[must_use]
    pub fn cid(&self) -> Option<Cid> {
        match self {
            Self::Pin(pin) => Some(pin.cid),
            Self::Requests(requests) => requests.cid(),
            Self::Record(..) => None,
        }
    }

    /// The pin that clients see. `None` for a record.
    #[must_use]
    pub fn into_pin(self) -> Option<Pin> {
        match self {
            Self::Pin(pin) => Some(pin),
            Self::Requests(requests) => requests.pin(),
            Self::Record(..) => None,
        }
    }

    /// The stored form. For a CID, it is that of [`Requests::to_proto`].
    #[must_use]
    pub fn to_proto(&self) -> Vec<u8> {
        match self {
            Self::Pin(pin) => pin.to_proto(),
            Self::Requests(requests) => requests.to_proto().unwrap_or_default(),
            Self::Record(key, value) => {
                let mut out = Writer::default();
                out.bytes(RECORD_KEY, key.as_bytes());
                out.bytes(RECORD_VALUE, value);
                out.0
            }
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When the bytes are invalid.
    pub fn from_proto(bytes: &[u8]) -> Result<Self, PinProtoError> {
        let mut fields = Reader(bytes);
        match (fields.field()?, fields.field()?) {
            (Some((RECORD_KEY, Value::Bytes(key))), Some((RECORD_VALUE, Value::Bytes(value)))) => {
                let key =
                    str::from_utf8(key).map_err(|e| PinProtoError::Field { field: "record", reason: e.to_string() })?;
                Ok(Self::Record(key.to_owned(), value.to_vec()))
            }
            _ if pin_part(bytes).len() == bytes.len() => Pin::from_proto(bytes, None).map(Self::Pin),
            _ => Requests::from_proto(bytes, None).map(Self::from),
        }
    }

    /// Appends the line of an export, with its line end.
    pub fn write_line(&self, out: &mut Vec<u8>) {
        match self {
            Self::Pin(pin) => pin.write_json(out),
            Self::Requests(requests) => write_requests(requests, out),
            Self::Record(key, value) => {
                write_go_json(out, &RecordLine { record: key.clone(), value: BASE64.encode(value) })
            }
        }
        out.push(b'\n');
    }

    /// Reads the line of a record. `None` if it is anything else, or too large.
    #[must_use]
    pub fn record_from_json(line: &[u8]) -> Option<Self> {
        let RecordLine { record, value } = serde_json::from_slice(line).ok()?;
        let value = BASE64.decode(value.as_bytes()).ok()?;
        Edit::Record(record.clone(), Some(value.clone())).check().ok()?;
        Some(Self::Record(record, value))
    }
}

/// Reads the line of a CID. If it has requests, only `cid` and `allocations` count of its other fields.
impl<'de> Deserialize<'de> for StateEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let PinLine { pin, requests } = PinLine::deserialize(deserializer)?;
        let Some(listed) = requests.filter(|listed| !listed.is_empty()) else { return Ok(Self::Pin(pin)) };
        let mut requests = Requests { allocations: pin.allocations, ..Requests::default() };
        for OwnedPin { owner, pin: request } in listed {
            let request = Pin { cid: pin.cid, allocations: Vec::new(), ..request };
            if requests.by_owner.insert(Owner::from_text(&owner), request).is_some() {
                return Err(D::Error::custom(format!("the owner {owner:?} has two requests: remove one")));
            }
        }
        Ok(requests.into())
    }
}

#[derive(Deserialize)]
struct PinLine {
    #[serde(flatten)]
    pin: Pin,
    requests: Option<Vec<OwnedPin>>,
}

#[derive(Deserialize)]
struct OwnedPin {
    owner: String,
    pin: Pin,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordLine {
    record: String,
    value: String,
}

fn write_requests(requests: &Requests, out: &mut Vec<u8>) {
    let Some(pin) = requests.pin() else { return };
    pin.write_json(out);
    out.pop(); // The closing brace.
    out.extend_from_slice(b",\"requests\":[");
    for (owner, request) in &requests.by_owner {
        out.extend_from_slice(b"{\"owner\":");
        write_go_text(out, owner.as_str());
        out.extend_from_slice(b",\"pin\":");
        request.write_json(out);
        out.extend_from_slice(b"},");
    }
    out.pop(); // The last comma.
    out.extend_from_slice(b"]}");
}
