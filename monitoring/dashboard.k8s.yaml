# Written by `python -m synth.dashboard`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kube-flask-dashboard
  labels:
    grafana_dashboard: "1"
data:
  kube-flask.json: |
    {
     "uid": "kube-flask",
     "title": "kube-flask",
     "tags": [
      "postgresql"
     ],
     "schemaVersion": 39,
     "graphTooltip": 1,
     "refresh": "30s",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Data source",
        "type": "datasource",
        "query": "prometheus"
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "query": "label_values(kube_flask_role, namespace)",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "refresh": 2,
        "sort": 1
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "Is it well?",
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 24,
        "h": 1
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 2,
       "type": "stat",
       "title": "Primary",
       "description": "The member that takes writes. With none, or two, `ha status` says why.",
       "gridPos": {
        "x": 0,
        "y": 1,
        "w": 4,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "kube_flask_role{namespace=\"$namespace\", role=\"primary\"} == 1 or on () label_replace(vector(0), \"pod\", \"none\", \"\", \"\")",
         "legendFormat": "{{pod}}",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "not heard of",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "red"
           },
           {
            "value": 1,
            "color": "green"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "name"
       }
      },
      {
       "id": 3,
       "type": "stat",
       "title": "Standbys that confirm",
       "description": "A write needs one with three members, and two with five; else it waits.",
       "gridPos": {
        "x": 4,
        "y": 1,
        "w": 4,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max(kube_flask_confirming_standbys{namespace=\"$namespace\"})",
         "legendFormat": "standbys",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "not heard of",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "red"
           },
           {
            "value": 1,
            "color": "orange"
           },
           {
            "value": 2,
            "color": "green"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 4,
       "type": "stat",
       "title": "Pools that serve",
       "description": "Those that answer SQL and send writes to the true primary.",
       "gridPos": {
        "x": 8,
        "y": 1,
        "w": 4,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(kube_flask_pool_ready{namespace=\"$namespace\"} * kube_flask_pool_agree{namespace=\"$namespace\"})",
         "legendFormat": "pools",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "not heard of",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "red"
           },
           {
            "value": 1,
            "color": "orange"
           },
           {
            "value": 2,
            "color": "green"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 5,
       "type": "stat",
       "title": "Servers away",
       "description": "Those that no pool uses. The loss of another member may stop writes.",
       "gridPos": {
        "x": 12,
        "y": 1,
        "w": 4,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(1 - max by (node) (kube_flask_pool_attached{namespace=\"$namespace\"}))",
         "legendFormat": "servers",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "not heard of",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "green"
           },
           {
            "value": 1,
            "color": "orange"
           },
           {
            "value": 2,
            "color": "red"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 6,
       "type": "stat",
       "title": "Fullest volume",
       "description": "Enlarge the volumes from 85 % on: `kube-flask grow`.",
       "gridPos": {
        "x": 16,
        "y": 1,
        "w": 4,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max(1 - kube_flask_volume_free_bytes{namespace=\"$namespace\"} / kube_flask_volume_size_bytes{namespace=\"$namespace\"})",
         "legendFormat": "used",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "not heard of",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "green"
           },
           {
            "value": 0.85,
            "color": "orange"
           },
           {
            "value": 0.95,
            "color": "red"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 7,
       "type": "stat",
       "title": "Settings refused",
       "description": "What the settings say of databases and roles and could not be done; `ha status` names it.",
       "gridPos": {
        "x": 20,
        "y": 1,
        "w": 4,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "count(group by (what) (kube_flask_undone{namespace=\"$namespace\"})) or 0 * count(kube_flask_epoch{namespace=\"$namespace\"})",
         "legendFormat": "settings",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "not heard of",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "green"
           },
           {
            "value": 1,
            "color": "orange"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 8,
       "type": "state-timeline",
       "title": "Roles",
       "description": "Down: empty, starting or stopped. A gap: its agent did not answer.",
       "gridPos": {
        "x": 0,
        "y": 5,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max by (pod) (2 * kube_flask_role{namespace=\"$namespace\", role=\"primary\"} or kube_flask_role{namespace=\"$namespace\", role=\"standby\"})",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [
          {
           "type": "value",
           "options": {
            "0": {
             "text": "down",
             "color": "red"
            },
            "1": {
             "text": "standby",
             "color": "blue"
            },
            "2": {
             "text": "primary",
             "color": "green"
            }
           }
          }
         ],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "mergeValues": true,
        "showValue": "auto",
        "legend": {
         "showLegend": false
        }
       }
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Standbys behind",
       "description": "WAL that each has yet to replay, as the primary sees it.",
       "gridPos": {
        "x": 8,
        "y": 5,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max by (node) (kube_flask_replica_lag_bytes{namespace=\"$namespace\"})",
         "legendFormat": "{{node}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 10,
       "type": "bargauge",
       "title": "Last failover",
       "description": "How the present primary took over, until the first confirmed write. It forgets this when it restarts.",
       "gridPos": {
        "x": 16,
        "y": 5,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "kube_flask_failover_phase_seconds{namespace=\"$namespace\", phase=\"stood\"} and on (pod) (kube_flask_failover_epoch{namespace=\"$namespace\"} == scalar(max(kube_flask_epoch{namespace=\"$namespace\"})))",
         "legendFormat": "notice",
         "instant": true,
         "range": false
        },
        {
         "refId": "B",
         "expr": "kube_flask_failover_phase_seconds{namespace=\"$namespace\", phase=\"won\"} and on (pod) (kube_flask_failover_epoch{namespace=\"$namespace\"} == scalar(max(kube_flask_epoch{namespace=\"$namespace\"})))",
         "legendFormat": "vote",
         "instant": true,
         "range": false
        },
        {
         "refId": "C",
         "expr": "kube_flask_failover_phase_seconds{namespace=\"$namespace\", phase=\"promoted\"} and on (pod) (kube_flask_failover_epoch{namespace=\"$namespace\"} == scalar(max(kube_flask_epoch{namespace=\"$namespace\"})))",
         "legendFormat": "promote",
         "instant": true,
         "range": false
        },
        {
         "refId": "D",
         "expr": "kube_flask_failover_phase_seconds{namespace=\"$namespace\", phase=\"led\"} and on (pod) (kube_flask_failover_epoch{namespace=\"$namespace\"} == scalar(max(kube_flask_epoch{namespace=\"$namespace\"})))",
         "legendFormat": "record",
         "instant": true,
         "range": false
        },
        {
         "refId": "E",
         "expr": "kube_flask_failover_phase_seconds{namespace=\"$namespace\", phase=\"confirmed\"} and on (pod) (kube_flask_failover_epoch{namespace=\"$namespace\"} == scalar(max(kube_flask_epoch{namespace=\"$namespace\"})))",
         "legendFormat": "confirm",
         "instant": true,
         "range": false
        },
        {
         "refId": "F",
         "expr": "kube_flask_failover_phase_seconds{namespace=\"$namespace\", phase=\"total\"} and on (pod) (kube_flask_failover_epoch{namespace=\"$namespace\"} == scalar(max(kube_flask_epoch{namespace=\"$namespace\"})))",
         "legendFormat": "total",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "none on record",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "none on record",
             "color": "text"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "blue"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "orientation": "horizontal",
        "displayMode": "basic"
       }
      },
      {
       "id": 11,
       "type": "row",
       "title": "Can I come back?",
       "gridPos": {
        "x": 0,
        "y": 12,
        "w": 24,
        "h": 1
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 12,
       "type": "stat",
       "title": "Last backup",
       "description": "Since the last one of any type ended. Only a primary with backups tells it.",
       "gridPos": {
        "x": 0,
        "y": 13,
        "w": 8,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "min(kube_flask_backup_age_seconds{namespace=\"$namespace\", type=\"any\"})",
         "legendFormat": "age",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "none known",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "none known",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "green"
           },
           {
            "value": 172800,
            "color": "red"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 13,
       "type": "stat",
       "title": "Restore proven",
       "description": "Since the Job restore-test restored a backup and all was there. Only a primary with backups tells it.",
       "gridPos": {
        "x": 8,
        "y": 13,
        "w": 8,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "min(kube_flask_restore_proven_age_seconds{namespace=\"$namespace\"})",
         "legendFormat": "age",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "none known",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "none known",
             "color": "orange"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "green"
           },
           {
            "value": 1209600,
            "color": "orange"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 14,
       "type": "stat",
       "title": "WAL archive",
       "description": "With a gap, later moments can be restored only from the next backup on. Only a primary with backups tells it.",
       "gridPos": {
        "x": 16,
        "y": 13,
        "w": 8,
        "h": 4
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max(kube_flask_archive_broken{namespace=\"$namespace\"})",
         "legendFormat": "archive",
         "instant": true,
         "range": false
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "none known",
         "mappings": [
          {
           "type": "value",
           "options": {
            "0": {
             "text": "no gap",
             "color": "green"
            },
            "1": {
             "text": "has a gap",
             "color": "red"
            }
           }
          },
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "none known",
             "color": "red"
            }
           }
          }
         ],
         "color": {
          "mode": "thresholds"
         },
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "value": null,
            "color": "text"
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ],
         "values": false
        },
        "colorMode": "background",
        "graphMode": "none",
        "textMode": "value"
       }
      },
      {
       "id": 15,
       "type": "timeseries",
       "title": "WAL that waits for the archive",
       "description": "Segments of 16 MB: in no backup yet, and they take room on the volume. Only a primary with backups tells it.",
       "gridPos": {
        "x": 0,
        "y": 17,
        "w": 12,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max(kube_flask_archive_backlog{namespace=\"$namespace\"})",
         "legendFormat": "segments",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "no backups, or no primary",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 16,
       "type": "timeseries",
       "title": "Free on the volumes",
       "description": "It falls while WAL waits for the archive.",
       "gridPos": {
        "x": 12,
        "y": 17,
        "w": 12,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "min by (pod) (kube_flask_volume_free_bytes{namespace=\"$namespace\"})",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 17,
       "type": "row",
       "title": "Who is busy?",
       "gridPos": {
        "x": 0,
        "y": 24,
        "w": 24,
        "h": 1
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 18,
       "type": "timeseries",
       "title": "Places taken in the pools",
       "description": "At pgpool:5432 and pgpool-ro. A full pool refuses further clients.",
       "gridPos": {
        "x": 0,
        "y": 25,
        "w": 6,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max by (pod) (kube_flask_pool_clients{namespace=\"$namespace\"} / kube_flask_pool_places{namespace=\"$namespace\"})",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 19,
       "type": "timeseries",
       "title": "Clients of the pooled address",
       "description": "At pgpool:6432. If some wait for long while no pool holds them, transactions are slow or pgpool.pooled_sessions is too small.",
       "gridPos": {
        "x": 6,
        "y": 25,
        "w": 6,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(kube_flask_pool_pooled_clients{namespace=\"$namespace\"})",
         "legendFormat": "connected",
         "instant": false,
         "range": true
        },
        {
         "refId": "B",
         "expr": "sum(kube_flask_pool_pooled_waiting{namespace=\"$namespace\"})",
         "legendFormat": "waiting for a session",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 20,
       "type": "timeseries",
       "title": "Time that pools held transactions",
       "description": "At pgpool:6432, for a handover or because no primary was there.",
       "gridPos": {
        "x": 12,
        "y": 25,
        "w": 6,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (pod) (rate(kube_flask_pool_pooled_held_seconds_total{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 21,
       "type": "timeseries",
       "title": "Clients turned away",
       "description": "Refused: a pool was full. Cut off: a pooled transaction was on a former primary.",
       "gridPos": {
        "x": 18,
        "y": 25,
        "w": 6,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "60 * sum(rate(kube_flask_pool_refused_total{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "refused",
         "instant": false,
         "range": true
        },
        {
         "refId": "B",
         "expr": "60 * sum(rate(kube_flask_pool_pooled_cut_off_total{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "cut off",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "cpm",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 22,
       "type": "timeseries",
       "title": "WAL written",
       "description": "How much all clients together change.",
       "gridPos": {
        "x": 0,
        "y": 32,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max(deriv(kube_flask_lsn_bytes{namespace=\"$namespace\"}[$__rate_interval]) and on (pod) min_over_time(kube_flask_role{namespace=\"$namespace\", role=\"primary\"}[$__rate_interval]) == 1)",
         "legendFormat": "primary",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "min": 0,
         "noValue": "not heard of",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 23,
       "type": "timeseries",
       "title": "Todo: answers",
       "description": "By HTTP status. Tried again: those among them that needed a second try at the database.",
       "gridPos": {
        "x": 8,
        "y": 32,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (status) (rate(todo_requests_total{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "{{status}}",
         "instant": false,
         "range": true
        },
        {
         "refId": "B",
         "expr": "sum(rate(todo_wait_seconds_count{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "tried again",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "no todo application",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 24,
       "type": "timeseries",
       "title": "Todo: time to answer",
       "description": "Estimated from buckets, of which the smallest is 10 ms.",
       "gridPos": {
        "x": 16,
        "y": 32,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "histogram_quantile(0.5, sum by (le) (rate(todo_request_seconds_bucket{namespace=\"$namespace\"}[$__rate_interval])))",
         "legendFormat": "median",
         "instant": false,
         "range": true
        },
        {
         "refId": "B",
         "expr": "histogram_quantile(0.99, sum by (le) (rate(todo_request_seconds_bucket{namespace=\"$namespace\"}[$__rate_interval])))",
         "legendFormat": "p99",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "no todo application",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 25,
       "type": "row",
       "title": "What does PostgreSQL do?",
       "gridPos": {
        "x": 0,
        "y": 39,
        "w": 24,
        "h": 1
       },
       "collapsed": false,
       "panels": []
      },
      {
       "id": 26,
       "type": "state-timeline",
       "title": "Servers that the exporters reach",
       "description": "exporter-0 tells of postgres-0, and so on. A gap: the exporter did not answer.",
       "gridPos": {
        "x": 0,
        "y": 40,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max by (pod) (pg_up{namespace=\"$namespace\"})",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [
          {
           "type": "value",
           "options": {
            "0": {
             "text": "not reached",
             "color": "red"
            },
            "1": {
             "text": "reached",
             "color": "green"
            }
           }
          }
         ],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "mergeValues": true,
        "showValue": "auto",
        "legend": {
         "showLegend": false
        }
       }
      },
      {
       "id": 27,
       "type": "timeseries",
       "title": "Connections",
       "description": "Of max_connections. A full server refuses further ones.",
       "gridPos": {
        "x": 8,
        "y": 40,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (pod) (pg_stat_database_numbackends{namespace=\"$namespace\"}) / max by (pod) (pg_settings_max_connections{namespace=\"$namespace\"})",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 28,
       "type": "timeseries",
       "title": "Transactions",
       "description": "Committed on each server, and rolled back on all. The platform's own checks are among them.",
       "gridPos": {
        "x": 16,
        "y": 40,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (pod) (rate(pg_stat_database_xact_commit{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        },
        {
         "refId": "B",
         "expr": "sum(rate(pg_stat_database_xact_rollback{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "rolled back",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 29,
       "type": "timeseries",
       "title": "Found in the cache",
       "description": "Blocks that were in shared_buffers; the others came from the kernel's cache or the disk.",
       "gridPos": {
        "x": 0,
        "y": 47,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (pod) (rate(pg_stat_database_blks_hit{namespace=\"$namespace\"}[$__rate_interval])) / (sum by (pod) (rate(pg_stat_database_blks_hit{namespace=\"$namespace\"}[$__rate_interval])) + sum by (pod) (rate(pg_stat_database_blks_read{namespace=\"$namespace\"}[$__rate_interval])))",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 30,
       "type": "timeseries",
       "title": "Locks",
       "description": "On all servers. If sessions wait for long, look at the longest transaction.",
       "gridPos": {
        "x": 8,
        "y": 47,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(pg_locks_count{namespace=\"$namespace\"})",
         "legendFormat": "locks",
         "instant": false,
         "range": true
        },
        {
         "refId": "B",
         "expr": "sum(pg_stat_activity_count{namespace=\"$namespace\", wait_event_type=\"Lock\"}) or 0 * max(pg_up{namespace=\"$namespace\"} == 1)",
         "legendFormat": "sessions that wait",
         "instant": false,
         "range": true
        },
        {
         "refId": "C",
         "expr": "60 * sum(rate(pg_stat_database_deadlocks{namespace=\"$namespace\"}[$__rate_interval]))",
         "legendFormat": "deadlocks a minute",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 31,
       "type": "timeseries",
       "title": "Longest transaction",
       "description": "While it is open it keeps its locks, and VACUUM leaves the rows that it might see.",
       "gridPos": {
        "x": 16,
        "y": 47,
        "w": 8,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "max by (pod) (pg_stat_activity_max_tx_duration{namespace=\"$namespace\", backend_type=\"client backend\"})",
         "legendFormat": "{{pod}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 32,
       "type": "timeseries",
       "title": "Slowest queries",
       "description": "The mean time of one call. By database and queryid; the view pg_stat_statements in the database exporter has the text.",
       "gridPos": {
        "x": 0,
        "y": 54,
        "w": 12,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "topk(5, sum by (datname, queryid) (rate(pg_stat_statements_seconds_total{namespace=\"$namespace\"}[$__rate_interval])) / (sum by (datname, queryid) (rate(pg_stat_statements_calls_total{namespace=\"$namespace\"}[$__rate_interval])) > 0))",
         "legendFormat": "{{datname}} {{queryid}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      },
      {
       "id": 33,
       "type": "timeseries",
       "title": "Queries that take the most time",
       "description": "All calls together: 1 is one session that does nothing else. By database and queryid; the view pg_stat_statements in the database exporter has the text.",
       "gridPos": {
        "x": 12,
        "y": 54,
        "w": 12,
        "h": 7
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "topk(5, sum by (datname, queryid) (rate(pg_stat_statements_seconds_total{namespace=\"$namespace\"}[$__rate_interval])))",
         "legendFormat": "{{datname}} {{queryid}}",
         "instant": false,
         "range": true
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "needs monitoring.exporter",
         "mappings": [],
         "color": {
          "mode": "palette-classic"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi"
        }
       }
      }
     ]
    }
