apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - aescbc: # "a key only for the practice host"
          keys: [{name: test, secret: YSBrZXkgb25seSBmb3IgdGhlIHByYWN0aWNlIGhvc3Q=}]
