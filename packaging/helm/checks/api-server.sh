# Validates the chart against an API server of its own, and installs, upgrades and rolls back a release there.
# It must run in a network namespace.

ip link set lo up
trap 'kill -9 $(jobs -p) || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
openssl genrsa -out "$dir/key" 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >"$dir/tokens"
etcd --data-dir "$dir/etcd" --unsafe-no-fsync &>"$dir/log" &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$dir" --token-auth-file "$dir/tokens" \
    --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
    --service-cluster-ip-range 10.0.0.0/24 --service-account-issuer test \
    --service-account-key-file "$dir/key" --service-account-signing-key-file "$dir/key" &>>"$dir/log" &
export KUBECONFIG=$dir/config KUBECACHEDIR=$dir/cache
{
    kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority "$dir/apiserver.crt"
    kubectl config set-credentials test --token "$token"
    kubectl config set-context test --cluster test --user test --namespace test
    kubectl config use-context test
} >/dev/null
until kubectl get --raw /readyz &>/dev/null; do
    [ "$SECONDS" -lt 120 ] || fail "The API server did not start: $(tail "$dir/log")"
    sleep 1
done

kubectl create -f - >/dev/null <<END
apiVersion: v1
kind: Namespace
metadata: {name: test, labels: {pod-security.kubernetes.io/warn: restricted}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
END
kubectl wait --for condition=established crd/servicemonitors.monitoring.coreos.com >/dev/null
for values in "${variants[@]}"; do
    helm template test "$chart" "$image" --set "$values" |
        kubectl create --dry-run=server --validate=strict --warnings-as-errors -f - >/dev/null
done
echo "ok: server-side dry run, with the restricted Pod Security Standard"

secrets() { kubectl get secret test-ipfs-cluster -o jsonpath='{.data}'; }
upgrade() { helm upgrade test "$chart" "$image" "$@"; }
jobs_for() { upgrade --reuse-values --set "$1" --dry-run=server | grep -c '^kind: Job' || true; }
helm install test "$chart" "$image" --set ipfs.private=true >/dev/null
before=$(secrets)
refused 'need ipfs.private=true.' upgrade --set ipfs.private=false
upgrade --reuse-values --set replicas=4 >/dev/null
[ "$(secrets)" = "$before" ] || fail "An upgrade must keep the secrets."
[ "$(jobs_for image.tag=next)" = 0 ] || fail "A rolling restart must not drain."
[ "$(jobs_for replicas=3)" = 2 ] || fail "Scaling down must drain and remove."
helm rollback test 1 >/dev/null
[ "$(secrets)" = "$before" ] || fail "A rollback must keep the secrets."
echo "ok: upgrades and rollbacks keep the secrets and the private network, and only scaling down drains"
