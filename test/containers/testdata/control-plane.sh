# Runs the control plane of Kubernetes in the working directory, with one node and some volumes. It
# writes $KUBECONFIG, the file "audit" with all lookups of a pod, and at last the file "ready".
set -euo pipefail
exec >script.log 2>&1
openssl genrsa -out accounts.key 2048
echo token,admin,admin,system:masters >tokens.csv
echo '{"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"],
  "rules": [{"level": "Metadata", "verbs": ["get"], "resources": [{"resources": ["pods"]}]}]}' >policy.json
kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority certs/apiserver.crt
kubectl config set-credentials admin --token token
kubectl config set-context test --cluster test --user admin
kubectl config use-context test

etcd --unsafe-no-fsync &>etcd.log &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --token-auth-file tokens.csv \
  --bind-address 127.0.0.1 --advertise-address 172.30.0.1 --service-cluster-ip-range 10.96.0.0/24 \
  --service-account-issuer test --service-account-key-file accounts.key \
  --service-account-signing-key-file accounts.key --audit-policy-file policy.json --audit-log-path audit \
  --authorization-mode RBAC --disable-admission-plugins ServiceAccount,TaintNodesByCondition &>apiserver.log &
until kubectl get --raw /readyz; do sleep 1; done
options=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
kube-scheduler "${options[@]}" &>scheduler.log &
kube-controller-manager "${options[@]}" \
  --controllers statefulset,persistentvolume-binder,garbagecollector &>controllers.log &

{
  echo '{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node", "labels": {"kubernetes.io/hostname": "node"}},
    "status": {"capacity": {"cpu": "16", "memory": "64Gi", "pods": "100"}}}'
  for i in {1..7}; do
    echo '{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "volume'$i'"},
      "spec": {"capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}}'
  done
} | kubectl create -f -
touch ready
wait
