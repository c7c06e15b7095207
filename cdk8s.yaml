# `cdk8s synth` sets up .venv, reads ./my.yaml if it exists, and writes the manifests to dist/.
language: python
app: bash synth/cdk8s_app.sh
# Not dist: cdk8s-cli deletes this folder before it starts the app, so any failure would leave dist/ empty.
# The app updates dist/ itself once synthesis has succeeded, and puts a copy here.
output: build/cdk8s
