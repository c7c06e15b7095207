apiVersion: v2
name: postgresql-ha
description: >-
  Imitates the object names, labels, Services, Secrets, probes and values of Bitnami's chart. It runs PostgreSQL with
  asynchronous standbys, and upstream's pgpool. It has no repmgr, so the first pod is always the primary, and pgpool
  sends everything there.
version: 16.3.4
appVersion: 17.6.0
