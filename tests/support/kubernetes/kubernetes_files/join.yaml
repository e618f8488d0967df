apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
discovery:
  bootstrapToken:
    apiServerEndpoint: $FIRST:6443
    token: tests0.0000000000000000
    unsafeSkipCAVerification: true
controlPlane:
  certificateKey: "0000000000000000000000000000000000000000000000000000000000000000"
  localAPIEndpoint: {advertiseAddress: $ADDRESS}
nodeRegistration:
  taints: []
  imagePullPolicy: Never
  ignorePreflightErrors: [all]
  kubeletExtraArgs: [{name: node-ip, value: $ADDRESS}]
