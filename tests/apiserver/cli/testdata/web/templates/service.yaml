{{- if .Values.hasService }}
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector:
    app: {{ .Values.selector }}
  ports:
  - port: 80
    targetPort: {{ .Values.targetPort }}
{{- end }}
