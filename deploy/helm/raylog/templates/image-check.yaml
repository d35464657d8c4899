{{- /*
Fails an installation, upgrade or rollback before it changes anything, unless the image can be pulled and has the chart's
version of Raylog. The reconciler takes the pods' version from the chart, because a tag can be any text.
*/}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "raylog.reconcilerMetadata" (list . "-image-check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ .Release.Name }}-image-check
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "raylog.pod" . | nindent 6 }}
      {{- include "raylog.headPlacement" . | indent 6 }}
      containers:
        - name: check
          {{- include "raylog.container" . | nindent 10 }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 512Mi}
          command:
            - python
            - -c
            - |
              import sys
              from raylog import __version__ as found
              if found != sys.argv[1]:
                  sys.exit(
                      f"The image has Raylog {found}, but this chart is for {sys.argv[1]}: "
                      f"set image.tag to an image of {sys.argv[1]}, or use the chart of {found}."
                  )
          args: [{{ quote .Chart.AppVersion }}]
