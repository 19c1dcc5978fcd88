# The namespace that `--undelete` deletes, and the volume that outlives it.
apiVersion: v1
kind: PersistentVolume
metadata: {name: shop-data}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  hostPath: {path: /srv/shop}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {team: tills}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: clerk, namespace: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: clerk, namespace: shop, annotations: {kubernetes.io/service-account.name: clerk}}
type: kubernetes.io/service-account-token
---
apiVersion: v1
kind: Secret
metadata: {name: till, namespace: shop}
stringData: {password: open-sesame}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: colours, namespace: shop}
data: {wall: blue}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{name: chosen, port: 80, nodePort: 30080}, {name: picked, port: 443}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: web, image: "example.com/web:1"}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: stocktaking, namespace: shop}
spec:
  suspend: true
  template:
    spec:
      restartPolicy: Never
      containers: [{name: count, image: "example.com/count:1"}]
---
apiVersion: example.com/v1
kind: Gadget
metadata: {name: first, namespace: shop}
spec: {size: 3, colour: green}
