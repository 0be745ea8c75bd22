package com.shop.api;

public interface Crud<T, K extends java.io.Serializable> {
    T save(T entity);

    K key(K id);
}
