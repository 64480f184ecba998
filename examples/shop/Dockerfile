# One image for the three services of the shop. The commands in shop.yaml choose the service.
FROM python:3.15-slim
COPY services /shop
ENV PYTHONUNBUFFERED=1
CMD ["python3", "/shop/web.py"]
