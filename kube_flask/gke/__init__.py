"""Deploys kube-flask on Google Kubernetes Engine: queries the current state, plans the commands, and runs them."""
