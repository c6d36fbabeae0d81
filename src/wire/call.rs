//! The headers of RPC requests and responses. Go: go-libp2p-gorpc.

use super::Error;
use super::msgpack::{Reader, Writer};

const SERVICE_KEYS: [&str; 2] = ["Name", "Method"];
/// The key under which a Rust peer adds the gossip topic of its cluster to a request header.
const TOPIC_KEY: &str = "Topic";
const RESPONSE_KEYS: [&str; 3] = ["Service", "Error", "ErrType"];

/// The header of an RPC request, which names the method to call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceId {
    /// The service name, such as `Cluster` or `PinTracker`.
    pub service: String,
    /// The method name, such as `ID` or `StatusAll`.
    pub method: String,
}

/// The header of an RPC response. The reply follows as the next msgpack value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Response {
    /// The method that was called. It is empty if the request header could not be read.
    pub service: ServiceId,
    /// The error message, or an empty string on success.
    pub error: String,
    /// The class of the error: 0 if the method failed, 1 for a server error, 3 for an authorization
    /// error.
    pub error_type: i64,
}

impl ServiceId {
    fn write(&self, out: &mut Writer, topic: Option<&str>) {
        let mut record = out.record();
        record.field(SERVICE_KEYS[0]).raw(self.service.as_bytes());
        record.field(SERVICE_KEYS[1]).raw(self.method.as_bytes());
        record.text(TOPIC_KEY, topic.unwrap_or_default());
        record.end();
    }

    /// Encodes the request header.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_topic(None)
    }

    /// Encodes the request header with the topic of the caller's cluster, which Go peers skip.
    pub fn encode_with_topic(&self, topic: Option<&str>) -> Vec<u8> {
        Writer::one(|out| self.write(out, topic))
    }

    /// Returns the topic in a request header, if it has one.
    pub fn topic_in(header: &[u8]) -> Option<String> {
        let mut topic = None;
        let keys = [SERVICE_KEYS[0], SERVICE_KEYS[1], TOPIC_KEY];
        let read = Reader::new(header).record(&keys, |r, index| {
            if keys[index] != TOPIC_KEY {
                return r.skip();
            }
            topic = Some(r.text()?);
            Ok(())
        });
        read.ok().and(topic)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let mut id = Self::default();
        reader.record(&SERVICE_KEYS, |r, index| {
            if index == 0 {
                id.service = r.text()?;
            } else {
                id.method = r.text()?;
            }
            Ok(())
        })?;
        Ok(id)
    }

    /// Decodes a request header and ignores trailing bytes.
    pub fn decode(data: &[u8]) -> Result<Self, Error> {
        Self::read(&mut Reader::new(data))
    }
}

impl Response {
    /// Encodes the response header.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        let mut record = out.record();
        if self.service != ServiceId::default() {
            self.service.write(record.field(RESPONSE_KEYS[0]), None);
        }
        record.text(RESPONSE_KEYS[1], &self.error);
        record.int(RESPONSE_KEYS[2], self.error_type);
        record.end();
        out.into_bytes()
    }

    /// Decodes a response header and ignores trailing bytes.
    pub fn decode(data: &[u8]) -> Result<Self, Error> {
        let mut response = Self::default();
        Reader::new(data).record(&RESPONSE_KEYS, |r, index| {
            match index {
                0 => response.service = ServiceId::read(r)?,
                1 => response.error = r.text()?,
                _ => response.error_type = r.int()?,
            }
            Ok(())
        })?;
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_ids_decode_in_every_form_go_accepts() {
        let version = ServiceId {
            service: "Cluster".into(),
            method: "Version".into(),
        };
        for form in [
            "82a44e616d65a7436c7573746572a64d6574686f64a756657273696f6e",
            "92a7436c7573746572a756657273696f6e",
            "82d9044e616d65d907436c7573746572d9064d6574686f64d90756657273696f6e",
            "83a44e616d65a7436c7573746572a64d6574686f64a756657273696f6ea15801",
        ] {
            assert_eq!(
                ServiceId::decode(&hex::decode(form).unwrap()).unwrap(),
                version,
                "{form}"
            );
        }
        // Keys are case-sensitive.
        let other_case = "82a46e616d65a7436c7573746572a66d6574686f64a756657273696f6e";
        assert_eq!(
            ServiceId::decode(&hex::decode(other_case).unwrap()),
            Ok(ServiceId::default())
        );
        assert_eq!(ServiceId::decode(&[0xc0]), Ok(ServiceId::default()));
        for form in [&[1][..], &[0xff; 4], &[0xc1], b""] {
            assert!(ServiceId::decode(form).is_err(), "{form:?}");
        }
    }

    #[test]
    fn topic_is_an_optional_key_of_the_header() {
        let heads = ServiceId {
            service: "Cluster".into(),
            method: "Heads".into(),
        };
        let header = heads.encode_with_topic(Some("test"));

        assert_eq!(ServiceId::topic_in(&header).as_deref(), Some("test"));
        assert_eq!(ServiceId::topic_in(&heads.encode()), None);
        assert_eq!(ServiceId::decode(&header), Ok(heads));
    }

    #[test]
    fn authorization_error_header_matches_go() {
        let form = concat!(
            "83a75365727669636582a44e616d65a7436c7573746572a64d6574686f64a55065657273a54572726f72da0036636c69656e7420646f65",
            "73206e6f742068617665207065726d697373696f6e7320746f2063616c6c20436c75737465722e5065657273a74572725479706503"
        );
        let response = Response {
            service: ServiceId {
                service: "Cluster".into(),
                method: "Peers".into(),
            },
            error: "client does not have permissions to call Cluster.Peers".into(),
            error_type: 3,
        };
        assert_eq!(hex::encode(response.encode()), form);
        assert_eq!(Response::decode(&hex::decode(form).unwrap()), Ok(response));
    }
}
