apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{token: tests0.0000000000000000}]
certificateKey: "0000000000000000000000000000000000000000000000000000000000000000"
localAPIEndpoint: {advertiseAddress: $ADDRESS}
nodeRegistration:
  taints: []
  imagePullPolicy: Never
  ignorePreflightErrors: [all]
  kubeletExtraArgs: [{name: node-ip, value: $ADDRESS}]
skipPhases: [addon]
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v$RELEASE
controlPlaneEndpoint: $FIRST:6443
etcd:
  local:
    imageTag: $ETCD-0
    # so that there are some slow requests
    extraArgs: [{name: warning-unary-request-duration, value: 1ms}]
apiServer:
  extraArgs:
    - {name: encryption-provider-config, value: /etc/kubernetes/encryption/config.yaml}
  extraVolumes:
    - name: encryption
      hostPath: /etc/kubernetes/encryption
      mountPath: /etc/kubernetes/encryption
controllerManager:
  extraArgs: [{name: kube-api-qps, value: "200"}] # instead of 20 deletions a second
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: systemd
cgroupsPerQOS: false
enforceNodeAllocatable: [none]
failSwapOn: false
localStorageCapacityIsolation: false
evictionHard: {nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
makeIPTablesUtilChains: false
resolvConf: ""
featureGates: {KubeletInUserNamespace: true}
