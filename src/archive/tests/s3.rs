//! Tests signatures, checksums and multipart uploads against the rules of the S3 providers.

use super::bucket::{Operation, Refusal};
use super::*;
use crate::lock::Access;
use crate::scratch::Scratch;
use crate::storage::MANIFEST;

const DENIED: Refusal = (403, "AccessDenied");
const INTERNAL_ERROR: Refusal = (500, "InternalError");

/// Returns a file of three parts, which all differ.
fn large_file() -> Vec<u8> {
    b"seven b".repeat(3 << 20)
}

async fn upload(context: &Context<'_>) -> Result<()> {
    let mut content = Scratch::new(0);
    content.append(&large_file()).unwrap();

    let archive = context.archive;
    context
        .locked(Access::Add, async |_| {
            archive.upload(MANIFEST, "large", &content).await
        })
        .await
}

/// Uploads the large file to a bucket that has these failures. Also returns the warnings.
async fn upload_with(bucket: &Bucket, failures: &[(Operation, Refusal)]) -> (Result<()>, String) {
    bucket.state().failures = failures.iter().copied().collect();
    let world = World::on(bucket);
    let result = upload(&world.context(&world.archive())).await;

    assert_eq!(bucket.state().failures, [], "{result:?}");
    (result, world.reports.take())
}

fn has_large_file(bucket: &Bucket) -> bool {
    let state = bucket.state();
    let object = state.objects.get("runs/large.jsonl");
    object.is_some_and(|object| object.bytes == large_file())
}

#[tokio::test(start_paused = true)]
async fn locked_bucket_accepts_uploads_with_each_setting() {
    let sha256 = ("AWS_CHECKSUM_ALGORITHM", "sha256");
    let sse_c = ("AWS_SERVER_SIDE_ENCRYPTION", "sse-c");
    let key = (
        "AWS_SSE_CUSTOMER_KEY_BASE64",
        "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
    );

    for variables in [
        vec![],
        vec![sha256],
        vec![sse_c, key],
        vec![sse_c, key, sha256],
        vec![
            ("AWS_REGION", "eu-west-1"),
            ("AWS_SESSION_TOKEN", "token"),
            ("AWS_REQUEST_PAYER", "requester"),
            ("AWS_UNSIGNED_PAYLOAD", "true"),
            ("AWS_DEFAULT_CONTENT_TYPE", "text/plain"),
        ],
    ] {
        let bucket = Bucket::default();
        bucket.state().is_locked = true;
        bucket.state().variables = variables.iter().copied().collect();

        let (result, _) = upload_with(&bucket, &[]).await;
        assert!(
            result.is_ok() && has_large_file(&bucket),
            "{variables:?}: {result:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn truncated_list_is_not_taken_for_the_whole() {
    let bucket = Bucket::default();
    let archive = bucket.open();
    bucket.state().list_header = "<IsTruncated>false</IsTruncated>";
    archive.list(MANIFEST, |_| true).await.unwrap();

    for header in [
        "<IsTruncated>true</IsTruncated><NextMarker>a</NextMarker>",
        "<IsTruncated>true</IsTruncated><NextContinuationToken></NextContinuationToken>",
    ] {
        bucket.state().list_header = header;
        let error = archive.list(MANIFEST, |_| true).await.err().unwrap();
        assert!(error.to_string().contains("truncated the list"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_upload_is_aborted() {
    for failure in [
        (Operation::UploadPart(1), DENIED),
        (Operation::UploadPart(3), (400, "QuotaExceeded")),
        (Operation::CompleteUpload, (400, "InvalidPart")),
        (Operation::CompleteUpload, (200, "AccessDenied")),
    ] {
        let bucket = Bucket::default();
        let failures = [failure, (Operation::AbortUpload, INTERNAL_ERROR)];
        let (result, warnings) = upload_with(&bucket, &failures).await;

        let (_, (_, code)) = failure;
        assert!(
            result.unwrap_err().to_string().contains(code),
            "{failure:?}"
        );
        assert!(bucket.state().uploads.is_empty(), "{failure:?}");
        assert!(bucket.keys("").is_empty(), "{failure:?}");
        assert_eq!(warnings, "");
    }
}

#[tokio::test(start_paused = true)]
async fn transient_failures_are_retried_and_leave_no_upload_behind() {
    let bucket = Bucket::default();
    let failures = [
        (Operation::Put, (429, "TooManyRequests")),
        (Operation::Put, (400, "IncompleteBody")),
        (Operation::Put, (400, "ClientDisconnect")),
        (Operation::CreateUpload, INTERNAL_ERROR),
        (Operation::UploadPart(2), (400, "BadDigest")),
        (Operation::AbortUpload, INTERNAL_ERROR),
        (Operation::CompleteUpload, (200, "InternalError")),
        (Operation::CompleteUpload, (200, "ServiceUnavailable")),
    ];
    let (result, warnings) = upload_with(&bucket, &failures).await;

    result.unwrap();
    assert!(has_large_file(&bucket));
    assert!(bucket.state().uploads.is_empty());
    assert_eq!(warnings, "");
}

#[tokio::test(start_paused = true)]
async fn upload_that_cannot_be_aborted_is_reported() {
    let bucket = Bucket::default();
    bucket.state().is_append_only = true;
    let failures = [(Operation::UploadPart(1), INTERNAL_ERROR)];
    let (result, warnings) = upload_with(&bucket, &failures).await;

    result.unwrap();
    assert!(has_large_file(&bucket));
    for expected in ["runs/large.jsonl", "AccessDenied", "lifecycle rule"] {
        assert!(warnings.contains(expected), "{warnings}");
    }
}

#[tokio::test(start_paused = true)]
async fn interrupted_upload_is_aborted() {
    // The lock takes two requests, and the start of the upload one. The parts and the completion
    // follow.
    for n_requests in 4..=7 {
        let bucket = Bucket::default();
        let world = World::on(&bucket);
        let archive = world.archive();
        let context = world.context(&archive);

        let interrupt = async {
            bucket
                .kill_after(Some(n_requests), std::future::pending::<()>())
                .await;
            assert_eq!(bucket.state().uploads.len(), usize::from(n_requests < 7));
            context.stop.cancel();
        };
        let work = async { tokio::join!(interrupt, upload(&context)).1 };
        let result = tokio::time::timeout(Duration::from_secs(30), work).await;

        assert!(matches!(result, Ok(Err(Error::Interrupted))), "{result:?}");
        assert!(bucket.state().uploads.is_empty(), "{n_requests}");
        assert_eq!(world.reports.take(), "");
    }
}

#[tokio::test]
async fn directory_stores_a_file_of_several_parts() {
    let world = World::new();
    upload(&world.context(&world.archive())).await.unwrap();

    let files = world.files("runs");
    assert!(files.len() == 1 && fs::read(&files[0]).unwrap() == large_file());
}

#[tokio::test(start_paused = true)]
async fn source_of_credentials_is_retried_until_it_refuses() {
    let token = tempfile::NamedTempFile::new().unwrap();
    let env = |name: &str| match name {
        "AWS_ENDPOINT_URL" | "AWS_CONTAINER_CREDENTIALS_FULL_URI" => {
            Some("http://127.0.0.1:1".to_owned())
        }
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(token.path().display().to_string()),
        _ => None,
    };

    // The bucket also receives the request for credentials, and refuses it as unsigned.
    let bucket = Bucket::default();
    bucket.state().absent_until = Some(tokio::time::Instant::now() + Duration::from_secs(10));
    let archive = Archive::open_with("s3://bucket", true, &env, bucket).unwrap();

    let result = archive.put(MANIFEST, "empty", Vec::new()).await;
    assert!(
        matches!(&result, Err(Error::Storage(cause)) if cause.contains("403")),
        "{result:?}"
    );
}
