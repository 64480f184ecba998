image: example.com/orders:1
redisImage: redis:8
