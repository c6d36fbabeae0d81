//! Handlers that create and redeem the links with which a new device signs in to the web UI.

use cluster_api::access::Caller;
use cluster_types::CreatedShare;
use http::header::AUTHORIZATION;
use qrcodegen::{QrCode, QrCodeEcc};
use serde::Serialize;

use super::error::Failure;
use super::tokens::{refuse_unknown, with_secret};
use super::{Answer, Call};

#[derive(Serialize)]
struct Created {
    #[serde(flatten)]
    link: CreatedShare,
    /// The rows of the link's QR code, with `1` for each dark module.
    qr_code: Vec<String>,
}

/// Handles `POST /tokens/{token}/sign-in`: creates a link that gives one device a token's access.
pub(super) async fn create(call: Call) -> Answer {
    refuse_unknown(&call.query, &["reached-at"])?;
    let creator = Caller::creator(&call.request);

    let name = call.params.get("token");
    let reached_at = call.query.get("reached-at");
    let access = call.api.access()?;
    let link = access.create_sign_in(name, reached_at, &creator).await?;

    let qr_code = qr_code(&link.link)?;
    Ok(with_secret(&Created { link, qr_code }))
}

/// Handles `POST /sign-in`: exchanges the secret of such a link for a token, once.
pub(super) async fn redeem(call: Call) -> Answer {
    let header = call.request.headers().get(AUTHORIZATION);
    let secret = header.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let secret = secret.unwrap_or_default();

    Ok(with_secret(&call.api.access()?.sign_in(secret).await?))
}

fn qr_code(link: &str) -> Result<Vec<String>, Failure> {
    let code = QrCode::encode_text(link, QrCodeEcc::Low)
        .map_err(|cause| Failure::bad_request(format!("the link is too long: {cause}")))?;

    let digit = |x, y| if code.get_module(x, y) { '1' } else { '0' };
    let row = |y| (0..code.size()).map(|x| digit(x, y)).collect();
    Ok((0..code.size()).map(row).collect())
}
