"""`kube-flask rotate`: change passwords and tokens while clients keep working."""
