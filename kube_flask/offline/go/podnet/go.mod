module kube-flask/podnet

go 1.27.5
